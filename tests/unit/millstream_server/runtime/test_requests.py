"""Requests with unknown fields are rejected, unless the field numbers mark them as optional
hints."""

import pytest
from google.protobuf import descriptor_pb2
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import group_coordinator_service_pb2 as groups
from millstream.v1 import metadata_service_pb2 as metadata
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_server.runtime.rpc.requests import HINTS_FROM, parser_of

BROKER = broker.DESCRIPTOR.services_by_name["BrokerService"].methods_by_name
GROUPS = groups.DESCRIPTOR.services_by_name["GroupCoordinatorService"].methods_by_name
METADATA = metadata.DESCRIPTOR.services_by_name["MetadataService"].methods_by_name
RECORD = broker.PublishRecord(key=b"k", value=b"v")


def field(number: int, value: int = 7) -> bytes:
    """A field as a newer client would send it."""
    stranger = descriptor_pb2.FieldDescriptorProto(number=value)  # field 3, a varint
    encoded = stranger.SerializeToString()[1:]
    tag, out = number << 3, bytearray()
    while tag > 0x7F:
        out.append(tag & 0x7F | 0x80)
        tag >>= 7
    return bytes([*out, tag]) + encoded


def with_field(message: Message, number: int) -> bytes:
    return message.SerializeToString() + field(number)


def nested(number: int) -> bytes:
    record = RECORD.__class__()
    record.ParseFromString(with_field(RECORD, number))
    return broker.PublishRequest(topic="t", records=[RECORD, record]).SerializeToString()


def error_of_parsing(method: MethodDescriptor, data: bytes) -> ServiceError:
    with pytest.raises(ServiceError) as caught:
        parser_of(method)(data)
    return caught.value


def test_a_known_request_is_read_as_it_is() -> None:
    request = broker.PublishRequest(topic="t", records=[RECORD, RECORD])
    assert parser_of(BROKER["Publish"])(request.SerializeToString()) == request


@pytest.mark.parametrize("number", [12, 500, HINTS_FROM - 1])
def test_a_call_that_changes_something_is_refused_with_an_unknown_field(number: int) -> None:
    for method, message in (
        (BROKER["Publish"], broker.PublishRequest(topic="t")),
        (BROKER["DeleteRecords"], broker.DeleteRecordsRequest()),
        (GROUPS["ResetOffsets"], groups.ResetOffsetsRequest(group_id="g")),
        (GROUPS["Session"], groups.SessionRequest(correlation_id=1)),
        (METADATA["CreateTopic"], metadata.CreateTopicRequest(name="t")),
    ):
        refused = error_of_parsing(method, with_field(message, number))
        assert refused.reason == "UNSUPPORTED"
        assert f"field {number} of {message.DESCRIPTOR.name}" in refused.message


def test_an_unknown_field_is_found_at_any_depth() -> None:
    refused = error_of_parsing(BROKER["Publish"], nested(99))
    assert "field 99 of PublishRecord" in refused.message


def test_hints_are_ignored() -> None:
    request = parser_of(BROKER["Publish"])(nested(HINTS_FROM))
    assert [record.value for record in request.records] == [b"v", b"v"]


def test_calls_that_only_read_ignore_unknown_fields() -> None:
    data = with_field(broker.SubscribeRequest(topic="t"), 99)
    assert parser_of(BROKER["Subscribe"])(data).topic == "t"


def test_nodes_of_other_versions_are_understood() -> None:
    service = controller.DESCRIPTOR.services_by_name["ControllerService"]
    data = with_field(controller.ReadBarrierRequest(), 99)
    parsed = parser_of(service.methods_by_name["ReadBarrier"])(data)
    assert isinstance(parsed, controller.ReadBarrierRequest)


def test_bytes_that_are_not_a_message_are_refused() -> None:
    refused = error_of_parsing(BROKER["Fetch"], b"\xff\xff\xff")
    assert refused.reason == "INVALID_REQUEST"
