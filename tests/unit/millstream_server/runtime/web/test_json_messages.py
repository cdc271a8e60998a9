"""Converting a JSON request to Protobuf loses nothing."""

import json
import random
from typing import Any

import pytest
from google.protobuf import json_format
from hypothesis import given, seed
from hypothesis import strategies as st

from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import metadata_service_pb2, search_service_pb2
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.rpc.errors import status_of
from millstream_server.runtime.web.json_messages import (
    JSON_BYTES_MAX,
    request_from_json,
    response_to_json,
)

pytestmark = pytest.mark.slow

METHODS = {
    method.name: method
    for module in (pb, metadata_service_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
ODD_VALUES = [None, True, -1, 2**70, 10**400, 0.5, float("inf"), "", "a", "\ud800", "[a.b]", [], {}]


@seed(1)
@given(st.text(), st.binary(), st.integers(0, 2**64 - 1), st.booleans())
def test_a_request_arrives_as_it_was(key: str, value: bytes, number: int, as_proto: bool) -> None:
    record = pb.PublishRecord(key_text=key, value=value)
    request = pb.PublishRequest(records=[record], expected_offset=number)
    text = json_format.MessageToJson(request, preserving_proto_field_name=as_proto).encode()
    assert request_from_json(METHODS["Publish"], text) == (request.SerializeToString(), [])


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        (b'{"onlyIf": null}', "UNSUPPORTED: .*'onlyIf' of PublishRequest"),
        (b'{"records": [{"headers": [{"ttl": 1}]}]}', "UNSUPPORTED: .*'ttl' of Header"),
        (b'{"acks": "ACKS_MOST"}', "acks must be one of .*ACKS_ALL"),
        (b'{"partition": "first"}', "partition must be a valid u?int32"),
        (b'{"records": [{"value": "not, this!!1"}]}', "value must be base64"),
        (b'{"records": [""]}', "must be an object"),
        (b'{"topic": "a", "topic": "b"}', "duplicate key"),
        (b'{"timeoutMs": 1, "timeout_ms": 2}', "the same field"),
        (b"\xff", "INVALID_REQUEST"),
        pytest.param(b"[" * 100_000, "INVALID_REQUEST", id="deep"),
        pytest.param(b" " * JSON_BYTES_MAX + b"{}", "REQUEST_TOO_LARGE", id="large"),
    ],
)
def test_a_change_is_refused_unless_all_of_it_is_understood(text: bytes, sentence: str) -> None:
    with pytest.raises(ServiceError, match=sentence):
        request_from_json(METHODS["Publish"], text)


def test_reading_ignores_unknown_fields_but_no_wrong_ones() -> None:
    assert request_from_json(METHODS["Subscribe"], b'{"newer": 1}')[0] == b""
    with pytest.raises(ServiceError, match="a Position must be an object"):
        request_from_json(METHODS["Subscribe"], b'{"start": "earliest"}')


def odd_value(chance: random.Random, message_type: Any) -> Any:
    value = chance.choice(ODD_VALUES)
    if message_type is not None and message_type.fields and chance.random() < 0.8:
        field = chance.choice(message_type.fields)
        name = field.json_name if chance.random() < 0.8 else str(value)
        value = {name: odd_value(chance, field.message_type)}
    return [value] if chance.random() < 0.3 else value


def test_odd_documents_raise_only_refusals_that_can_be_sent() -> None:
    chance = random.Random(2)
    for method in [*METHODS.values()] * 500:
        try:
            request_from_json(method, json.dumps(odd_value(chance, method.input_type)).encode())
        except ServiceError as error:
            status_of(error)


@pytest.mark.parametrize(
    ("name", "body", "unknown", "known"),
    [
        ("Search", b'{"count": {"stats": []}}', "stats", "statistics"),
        ("ListFields", b'{"qeury": "a"}', "qeury", "query"),
        ("ListPatterns", b'{"new": "1h"}', "new", "newSince"),
    ],
)
def test_a_search_warns_about_an_unknown_key(
    name: str, body: bytes, unknown: str, known: str
) -> None:
    method = search_service_pb2.DESCRIPTOR.services_by_name["SearchService"].methods_by_name[name]
    _, warnings = request_from_json(method, body)
    [warning] = json.loads(response_to_json(method, warnings, b""))["progress"]["warnings"]
    assert f"{unknown!r} was ignored" in warning
    assert known in warning
    assert response_to_json(METHODS["Subscribe"], warnings, b"") == b"{}"
