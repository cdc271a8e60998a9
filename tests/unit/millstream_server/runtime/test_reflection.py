"""Reflection describes the public services completely, and no others."""

from typing import Any

import grpc
import pytest
from google.protobuf import descriptor_pool
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha import reflection_pb2 as pb
from prometheus_client import CollectorRegistry

from millstream.v1 import broker_service_pb2, metadata_service_pb2  # noqa: F401 - to be described
from millstream_protocol.v1 import controller_service_pb2  # noqa: F401 - not to be described
from millstream_server.broker.servicer import BROKER_SERVICE
from millstream_server.metadata.servicer import CONTROLLER_SERVICE
from millstream_server.runtime.rpc.grpc_server import GrpcServer
from millstream_server.runtime.rpc.reflection import SERVICE_NAMES, Reflection

BROKER, METADATA = "millstream.v1.BrokerService", "millstream.v1.MetadataService"


def ask(**request: Any) -> Any:
    return Reflection([BROKER, METADATA]).answer(pb.ServerReflectionRequest(**request))


def files_of(response: Any) -> dict[str, FileDescriptorProto]:
    data = response.file_descriptor_response.file_descriptor_proto
    files = [FileDescriptorProto.FromString(one) for one in data]
    return {file.name: file for file in files}


@pytest.mark.parametrize(
    "symbol",
    [
        BROKER,
        f"{BROKER}.Publish",
        "millstream.v1.PublishRequest",
        "millstream.v1.PublishRequest.topic",
        "millstream.v1.Position.kind",
        "millstream.v1.Acks",
        "millstream.v1.ACKS_ALL",
    ],
)
def test_everything_public_is_found_by_its_name(symbol: str) -> None:
    assert "millstream/v1/broker_service.proto" in files_of(ask(file_containing_symbol=symbol))


@pytest.mark.parametrize("version", SERVICE_NAMES)
def test_the_files_of_an_answer_are_complete(version: str) -> None:
    for symbol in (METADATA, version):
        pool = descriptor_pool.DescriptorPool()
        waiting = files_of(ask(file_containing_symbol=symbol))
        while waiting:
            ready = [file for file in waiting.values() if not waiting.keys() & {*file.dependency}]
            for file in ready:
                pool.Add(waiting.pop(file.name))  # type: ignore[no-untyped-call]
        assert pool.FindServiceByName(symbol).full_name == symbol


def test_the_details_of_errors_are_described() -> None:
    found = files_of(ask(file_containing_symbol="google.rpc.ErrorInfo"))
    assert "google/rpc/error_details.proto" in found


def test_fields_have_their_names_in_json() -> None:
    files = files_of(ask(file_by_filename="millstream/v1/broker_service.proto"))
    names = {
        field.name: field.json_name
        for message in files["millstream/v1/broker_service.proto"].message_type
        for field in message.field
    }
    assert names["key_text"] == "keyText"
    assert names["append_timestamp_ms"] == "appendTimestampMs"
    assert names["topic"] == "topic"


@pytest.mark.parametrize(
    "request_of",
    [
        {"file_containing_symbol": "millstream_server.v1.ControllerService"},
        {"file_containing_symbol": "millstream_server.v1.Registration"},
        {"file_by_filename": "millstream_server/v1/controller_service.proto"},
        {"file_containing_symbol": f"{BROKER}.NoSuchMethod"},
        {"all_extension_numbers_of_type": "millstream_server.v1.Registration"},
        {},
    ],
)
def test_what_is_not_public_is_not_found(request_of: dict[str, str]) -> None:
    response = ask(**request_of)
    assert response.error_response.error_code == grpc.StatusCode.NOT_FOUND.value[0]


async def test_both_versions_are_served_and_list_public_services_only() -> None:
    server = GrpcServer("127.0.0.1:0", CollectorRegistry(), reflection=True)
    server.table.add(BROKER_SERVICE, None)
    server.table.add(CONTROLLER_SERVICE, None)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        for service in SERVICE_NAMES:
            call: Any = channel.stream_stream(
                f"/{service}/ServerReflectionInfo",
                request_serializer=pb.ServerReflectionRequest.SerializeToString,
                response_deserializer=pb.ServerReflectionResponse.FromString,
            )
            request = pb.ServerReflectionRequest(list_services="")
            answers = [answer async for answer in call(iter([request]))]
            names = [found.name for found in answers[0].list_services_response.service]
            assert names == ["grpc.health.v1.Health", *SERVICE_NAMES, BROKER]
    await server.stop(0)
