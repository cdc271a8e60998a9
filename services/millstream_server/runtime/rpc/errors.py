"""The error type of the services, and its conversion to and from a gRPC status.

A decision that fails raises ``ServiceError`` with a reason from ``errors.proto``. Servicers turn it
into the ``error`` and ``retry`` fields of a partial result or, with ``abort``, into a status with
``google.rpc.ErrorInfo``, whose keys are documented in ``errors.proto``.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NoReturn

import grpc
from google.rpc import error_details_pb2, status_pb2

from millstream.v1 import errors_pb2
from millstream_protocol.shortening import DETAIL_BYTES_MAX, shortened

DOMAIN = "millstream.dev"
_PREFIX = "ERROR_REASON_"
_ADVICE_PREFIX = "RETRY_ADVICE_"
_S = grpc.StatusCode
_R = errors_pb2.ErrorReason

_STATUS_BY_REASON: dict[str, grpc.StatusCode] = {
    "INVALID_REQUEST": _S.INVALID_ARGUMENT,
    "UNKNOWN_TOPIC": _S.NOT_FOUND,
    "UNKNOWN_PARTITION": _S.NOT_FOUND,
    "TOPIC_ALREADY_EXISTS": _S.ALREADY_EXISTS,
    "INVALID_TOPIC_NAME": _S.INVALID_ARGUMENT,
    "INVALID_PARTITION_COUNT": _S.INVALID_ARGUMENT,
    "INVALID_REPLICATION_FACTOR": _S.INVALID_ARGUMENT,
    "INVALID_CONFIG": _S.INVALID_ARGUMENT,
    "NOT_LEADER": _S.FAILED_PRECONDITION,
    "LEADER_NOT_AVAILABLE": _S.UNAVAILABLE,
    "FENCED_LEADER_EPOCH": _S.FAILED_PRECONDITION,
    "UNKNOWN_LEADER_EPOCH": _S.FAILED_PRECONDITION,
    "NOT_ENOUGH_REPLICAS": _S.UNAVAILABLE,
    "NOT_ENOUGH_REPLICAS_AFTER_APPEND": _S.UNAVAILABLE,
    "RECORD_TOO_LARGE": _S.INVALID_ARGUMENT,
    "REQUEST_TOO_LARGE": _S.INVALID_ARGUMENT,
    "CORRUPT_BATCH": _S.INVALID_ARGUMENT,
    "UNSUPPORTED_CODEC": _S.INVALID_ARGUMENT,
    "OFFSET_OUT_OF_RANGE": _S.OUT_OF_RANGE,
    "OFFSET_NOT_AVAILABLE": _S.UNAVAILABLE,
    "LOG_TRUNCATED": _S.DATA_LOSS,
    "OUT_OF_ORDER_SEQUENCE": _S.FAILED_PRECONDITION,
    "DUPLICATE_SEQUENCE": _S.ALREADY_EXISTS,
    "UNKNOWN_PRODUCER": _S.FAILED_PRECONDITION,
    "INVALID_PRODUCER_EPOCH": _S.FAILED_PRECONDITION,
    "THROTTLED": _S.RESOURCE_EXHAUSTED,
    "TIMED_OUT": _S.DEADLINE_EXCEEDED,
    "NODE_SHUTTING_DOWN": _S.UNAVAILABLE,
    "STORAGE_ERROR": _S.INTERNAL,
    "DISK_FULL": _S.RESOURCE_EXHAUSTED,
    "LOG_DAMAGED": _S.DATA_LOSS,
    "NOT_CONTROLLER": _S.FAILED_PRECONDITION,
    "QUORUM_UNAVAILABLE": _S.UNAVAILABLE,
    "UNKNOWN_SESSION": _S.FAILED_PRECONDITION,
    "VERSION_CONFLICT": _S.ABORTED,
    "STALE_NODE_EPOCH": _S.FAILED_PRECONDITION,
    "NODE_ID_IN_USE": _S.ALREADY_EXISTS,
    "CLUSTER_MISMATCH": _S.FAILED_PRECONDITION,
    "NOT_COORDINATOR": _S.FAILED_PRECONDITION,
    "COORDINATOR_LOADING": _S.UNAVAILABLE,
    "UNKNOWN_MEMBER": _S.NOT_FOUND,
    "FENCED_MEMBER_EPOCH": _S.FAILED_PRECONDITION,
    "STALE_MEMBER_EPOCH": _S.FAILED_PRECONDITION,
    "FENCED_INSTANCE": _S.FAILED_PRECONDITION,
    "UNRELEASED_INSTANCE": _S.FAILED_PRECONDITION,
    "INVALID_GROUP_ID": _S.INVALID_ARGUMENT,
    "UNKNOWN_GROUP": _S.NOT_FOUND,
    "GROUP_NOT_EMPTY": _S.FAILED_PRECONDITION,
    "GROUP_FULL": _S.RESOURCE_EXHAUSTED,
    "NO_COMMITTED_OFFSET": _S.NOT_FOUND,
    "UNSUPPORTED": _S.UNIMPLEMENTED,
    "PERMISSION_DENIED": _S.PERMISSION_DENIED,
    "UNAVAILABLE": _S.UNAVAILABLE,
    "INTERNAL_TOPIC": _S.PERMISSION_DENIED,
    "UNSUPPORTED_ASSIGNOR": _S.INVALID_ARGUMENT,
    "INVALID_COMMIT_OFFSET": _S.INVALID_ARGUMENT,
    "UNKNOWN_NODE": _S.NOT_FOUND,
    "NODE_IN_USE": _S.FAILED_PRECONDITION,
    "ELECTION_NOT_NEEDED": _S.FAILED_PRECONDITION,
    "ELIGIBLE_LEADERS_NOT_AVAILABLE": _S.UNAVAILABLE,
    "NO_REASSIGNMENT_IN_PROGRESS": _S.FAILED_PRECONDITION,
    "INVALID_REPLICA_ASSIGNMENT": _S.INVALID_ARGUMENT,
    "INTERNAL": _S.INTERNAL,
    "UNAUTHENTICATED": _S.UNAUTHENTICATED,
}

_RETRY_LATER = frozenset(
    {
        "NOT_ENOUGH_REPLICAS",
        "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
        "OFFSET_NOT_AVAILABLE",
        "THROTTLED",
        "TIMED_OUT",
        "STORAGE_ERROR",
        "DISK_FULL",
        "NOT_CONTROLLER",
        "QUORUM_UNAVAILABLE",
        "VERSION_CONFLICT",
        "COORDINATOR_LOADING",
        "STALE_MEMBER_EPOCH",
        "UNRELEASED_INSTANCE",
        "UNAVAILABLE",
        "ELIGIBLE_LEADERS_NOT_AVAILABLE",
    }
)
_RETRY_AFTER_REFRESH = frozenset(
    {
        "UNKNOWN_TOPIC",
        "UNKNOWN_PARTITION",
        "NOT_LEADER",
        "LEADER_NOT_AVAILABLE",
        "FENCED_LEADER_EPOCH",
        "UNKNOWN_LEADER_EPOCH",
        "NODE_SHUTTING_DOWN",
        "STALE_NODE_EPOCH",
        "NOT_COORDINATOR",
    }
)
# Reasons whose errors are indeterminate unless the error says otherwise.
_INDETERMINATE = frozenset(
    {
        "INTERNAL",
        "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
        "TIMED_OUT",
        "STORAGE_ERROR",
        "QUORUM_UNAVAILABLE",
        "UNAVAILABLE",
    }
)


class ServiceError(Exception):
    """A request, or one partition of it, failed for a reason from the error table.

    ``reason`` is the name without its prefix, for example ``"UNKNOWN_TOPIC"``; ``metadata`` is sent
    in ``ErrorInfo``. ``indeterminate`` is true if the change may have happened anyway; if not
    given, it depends on the reason.
    """

    def __init__(
        self,
        reason: str,
        message: str,
        metadata: Mapping[str, str] | None = None,
        *,
        indeterminate: bool | None = None,
        retry_after_ms: int = 0,
    ) -> None:
        message = shortened(message)
        super().__init__(message)
        if reason not in _STATUS_BY_REASON:
            raise KeyError(reason)
        self.reason = reason
        self.message = message
        self.metadata = {
            key: shortened(value, DETAIL_BYTES_MAX) for key, value in (metadata or {}).items()
        }
        self.indeterminate = reason in _INDETERMINATE if indeterminate is None else indeterminate
        self.retry_after_ms = retry_after_ms

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}"

    @property
    def number(self) -> errors_pb2.ErrorReason.ValueType:
        """The reason's number, for ``error`` fields."""
        return reason_number(self.reason)


def reason_number(reason: str) -> errors_pb2.ErrorReason.ValueType:
    """Number of a reason name such as ``"UNKNOWN_TOPIC"``."""
    return _R.Value(_PREFIX + reason)


def reason_name(number: int) -> str:
    """Name of a reason number, without its prefix; unknown numbers become ``"INTERNAL"``."""
    try:
        return _R.Name(number).removeprefix(_PREFIX)  # type: ignore[arg-type]
    except ValueError:
        return "INTERNAL"


def retry_advice(reason: str) -> errors_pb2.RetryAdvice.ValueType:
    """What a client should do about a reason such as ``"UNKNOWN_TOPIC"``."""
    if reason in _RETRY_LATER:
        return errors_pb2.RETRY_ADVICE_LATER
    if reason in _RETRY_AFTER_REFRESH:
        return errors_pb2.RETRY_ADVICE_AFTER_REFRESH
    return errors_pb2.RETRY_ADVICE_NEVER


def add_advice(results: Iterable[Any]) -> None:
    """Set the retry advice of every failed partial result. Done by the node that answers the
    client, because the result may come from a node of an older version, which does not set it."""
    for result in results:
        if result.error and not result.retry:
            result.retry = retry_advice(reason_name(result.error))


def status_of(error: ServiceError) -> status_pb2.Status:
    """The gRPC status of an error, with details."""
    status = status_pb2.Status(code=_STATUS_BY_REASON[error.reason].value[0], message=error.message)
    advice = errors_pb2.RetryAdvice.Name(retry_advice(error.reason)).removeprefix(_ADVICE_PREFIX)
    metadata = {**error.metadata, "retry": advice}
    if error.indeterminate:
        metadata["indeterminate"] = "true"
    if error.retry_after_ms:
        metadata["retry_after_ms"] = str(error.retry_after_ms)
    status.details.add().Pack(
        error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=metadata)
    )
    return status


def code_and_trailers(error: ServiceError) -> tuple[grpc.StatusCode, tuple[tuple[str, bytes]]]:
    """What ends a call with an error, beside its message."""
    details = status_of(error).SerializeToString()
    return _STATUS_BY_REASON[error.reason], (("grpc-status-details-bin", details),)


async def abort(context: grpc.aio.ServicerContext[Any, Any], error: ServiceError) -> NoReturn:
    """End a call with the error's status."""
    code, trailers = code_and_trailers(error)
    context.set_trailing_metadata(trailers)
    await context.abort(code, error.message)


def error_of(call_error: grpc.RpcError) -> ServiceError:
    """The error of a failed call to another node; UNAVAILABLE if the call failed without one of our
    reasons."""
    details = getattr(call_error, "trailing_metadata", lambda: None)() or ()
    for key, value in details:
        if key == "grpc-status-details-bin":
            status = status_pb2.Status.FromString(value)
            for detail in status.details:
                info = error_details_pb2.ErrorInfo()
                if (
                    detail.Unpack(info)
                    and info.domain == DOMAIN
                    and info.reason in _STATUS_BY_REASON
                ):
                    return _error_of_info(info, status.message)
    code = getattr(call_error, "code", lambda: None)()
    text = getattr(call_error, "details", lambda: None)() or str(call_error)
    if code == grpc.StatusCode.DEADLINE_EXCEEDED:
        return ServiceError("TIMED_OUT", text)
    if code == grpc.StatusCode.INVALID_ARGUMENT:
        return ServiceError("INVALID_REQUEST", text)
    return ServiceError("UNAVAILABLE", text)


def _error_of_info(info: error_details_pb2.ErrorInfo, message: str) -> ServiceError:
    metadata = dict(info.metadata)
    # Older nodes set "indeterminate" only if it differs from the default of the reason.
    says_all = metadata.pop("retry", None) is not None
    indeterminate = metadata.pop("indeterminate", "") == "true"
    delay = metadata.pop("retry_after_ms", "")
    return ServiceError(
        info.reason,
        message,
        metadata,
        indeterminate=True if indeterminate else False if says_all else None,
        retry_after_ms=int(delay) if delay.isdecimal() and len(delay) < 10 else 0,
    )


async def raise_status(call: grpc.aio.Call) -> None:
    """Raise ServiceError if a call ended with an error."""
    code = await call.code()
    if code == grpc.StatusCode.OK:
        return
    raise error_of(
        grpc.aio.AioRpcError(
            code,
            await call.initial_metadata(),
            await call.trailing_metadata(),
            details=await call.details(),
        )
    )
