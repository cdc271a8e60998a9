"""An error is the same after it was sent as a gRPC status."""

import base64
import urllib.parse

import grpc
import pytest
from google.protobuf.descriptor import Descriptor

from millstream._errors.status import CLASS_BY_CODE
from millstream.v1 import (
    broker_service_pb2,
    errors_pb2,
    group_coordinator_service_pb2,
    metadata_service_pb2,
)
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.errors import add_advice, error_of, status_of

REASONS = [
    name.removeprefix("ERROR_REASON_")
    for name in errors_pb2.ErrorReason.DESCRIPTOR.values_by_name
    if name != "ERROR_REASON_UNSPECIFIED"
]


class FailedCall(grpc.RpcError):
    """Simulates the error that gRPC raises in a client."""

    def __init__(self, code: grpc.StatusCode, text: str, trailers: tuple[tuple[str, bytes], ...]):
        self._code, self._text, self._trailers = code, text, trailers

    def code(self) -> grpc.StatusCode:
        return self._code

    def details(self) -> str:
        return self._text

    def trailing_metadata(self) -> tuple[tuple[str, bytes], ...]:
        return self._trailers


@pytest.mark.parametrize("reason", REASONS)
def test_every_reason_of_the_table_survives_a_call(reason: str) -> None:
    error = ServiceError(Reason(reason), "what happened", {"leader_id": "3"})
    assert Reason.of_number(error.reason.number) == reason
    assert error.reason.number == errors_pb2.ErrorReason.Value(f"ERROR_REASON_{reason}")
    status = status_of(error)
    trailers = (("grpc-status-details-bin", status.SerializeToString()),)
    back = error_of(FailedCall(grpc.StatusCode.UNKNOWN, "text", trailers))
    assert (back.reason, back.message, back.metadata) == (reason, error.message, error.metadata)
    assert status.code != grpc.StatusCode.OK.value[0]


def test_reasons_that_the_proto_lacks_are_those_of_kafkas_protocol() -> None:
    assert all(reason.name == reason.value for reason in Reason)
    for reason in set(Reason) - set(REASONS):
        assert reason.kafka_code.name == reason


@pytest.mark.parametrize("reason", REASONS)
def test_server_and_sdk_agree_about_every_reason(reason: str) -> None:
    advice, known = Reason(reason).retry, CLASS_BY_CODE[reason]
    assert known.retriable == (advice != errors_pb2.RETRY_ADVICE_NEVER)
    assert known.refresh_metadata == (advice == errors_pb2.RETRY_ADVICE_AFTER_REFRESH)
    assert known.indeterminate == ServiceError(Reason(reason), "text").indeterminate


@pytest.mark.parametrize("indeterminate", [True, False])
@pytest.mark.parametrize("reason", ["TIMED_OUT", "NOT_LEADER"])
def test_whether_the_change_may_have_happened_survives_a_call(
    reason: str, indeterminate: bool
) -> None:
    error = ServiceError(Reason(reason), "text", indeterminate=indeterminate, retry_after_ms=70)
    trailers = (("grpc-status-details-bin", status_of(error).SerializeToString()),)
    back = error_of(FailedCall(grpc.StatusCode.UNKNOWN, "text", trailers))
    assert (back.indeterminate, back.retry_after_ms, back.metadata) == (indeterminate, 70, {})


def _partial_results() -> list[Descriptor]:
    modules = (broker_service_pb2, group_coordinator_service_pb2, metadata_service_pb2)
    return [
        message
        for module in modules
        for message in module.DESCRIPTOR.message_types_by_name.values()
        if "error" in message.fields_by_name
    ]


def test_every_result_with_an_error_can_say_whether_to_retry() -> None:
    results = _partial_results()
    assert len(results) >= 7
    for message in results:
        assert message.fields_by_name["retry"].enum_type.name == "RetryAdvice", message.name


def test_advice_is_added_to_what_failed_and_to_nothing_else() -> None:
    answers = [
        broker_service_pb2.OffsetAnswer(offset=3),
        broker_service_pb2.OffsetAnswer(error=errors_pb2.ERROR_REASON_NOT_LEADER),
        broker_service_pb2.OffsetAnswer(error=9_999, retry=errors_pb2.RETRY_ADVICE_LATER),  # type: ignore[arg-type]
    ]
    add_advice(answers)
    assert [answer.retry for answer in answers] == [
        errors_pb2.RETRY_ADVICE_UNSPECIFIED,
        errors_pb2.RETRY_ADVICE_AFTER_REFRESH,
        errors_pb2.RETRY_ADVICE_LATER,
    ]


@pytest.mark.parametrize("sign", ["n", "\u00e9", "\N{GRINNING FACE}"])
def test_whatever_a_caller_sent_an_error_fits_into_the_headers_of_any_client(sign: str) -> None:
    name = sign * 9_000
    error = ServiceError(Reason.UNKNOWN_TOPIC, f"there is no topic {name!r}", {"topic": name})
    assert error.message.startswith("there is no topic '")
    assert error.message.endswith("'")
    text = urllib.parse.quote(error.message)  # as gRPC sends it
    details = base64.b64encode(status_of(error).SerializeToString())
    assert len(text) + len(details) < 4_096


def test_an_unknown_reason_is_a_programming_error() -> None:
    with pytest.raises(ValueError):
        Reason("NO_SUCH_REASON")
    assert Reason.of_number(9999) == "INTERNAL"


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        (grpc.StatusCode.DEADLINE_EXCEEDED, "TIMED_OUT"),
        (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST"),
        (grpc.StatusCode.UNAVAILABLE, "UNAVAILABLE"),
        (grpc.StatusCode.INTERNAL, "UNAVAILABLE"),
    ],
)
def test_calls_without_details_get_a_reason_by_status(code: grpc.StatusCode, reason: str) -> None:
    assert error_of(FailedCall(code, "text", ())).reason == reason
