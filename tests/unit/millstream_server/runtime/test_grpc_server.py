"""The gRPC port serves health and reflection, and counts calls."""

from collections.abc import Callable
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from prometheus_client import CollectorRegistry, generate_latest

from millstream.v1 import broker_service_pb2  # noqa: F401 - its service is described
from millstream_server.broker.servicer import BROKER_SERVICE
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.rpc.callers import PRINCIPAL, Caller
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.rpc.forwarding import call_options
from millstream_server.runtime.rpc.grpc_server import GrpcServer
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.transport.forwarding import CLIENT
from tests.waiting import until

SERVING = health_pb2.HealthCheckResponse.SERVING
NOT_SERVING = health_pb2.HealthCheckResponse.NOT_SERVING


async def health_of(channel: grpc.aio.Channel, name: str) -> int:
    stub = health_pb2_grpc.HealthStub(channel)
    answer = await stub.Check(health_pb2.HealthCheckRequest(service=name))
    return int(answer.status)


async def test_health_has_an_entry_per_service_and_per_probe() -> None:
    server = GrpcServer("127.0.0.1:0", CollectorRegistry(), reflection=True)
    server.table.add(BROKER_SERVICE, None)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        assert await health_of(channel, "") == SERVING
        for name in ("startup", "ready", "millstream.v1.BrokerService"):
            assert await health_of(channel, name) == NOT_SERVING
        await server.set_serving("ready", "millstream.v1.BrokerService")
        assert await health_of(channel, "ready") == SERVING
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await health_of(channel, "unheard.of")
        assert caught.value.code() == grpc.StatusCode.NOT_FOUND
    await server.stop(0)


async def listed_services(channel: grpc.aio.Channel) -> set[str]:
    stub = reflection_pb2_grpc.ServerReflectionStub(channel)
    request = reflection_pb2.ServerReflectionRequest(list_services="")
    answers = [answer async for answer in stub.ServerReflectionInfo(iter([request]))]
    return {item.name for item in answers[0].list_services_response.service}


async def test_reflection_lists_the_services() -> None:
    server = GrpcServer("127.0.0.1:0", CollectorRegistry(), reflection=True)
    server.table.add(BROKER_SERVICE, None)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        names = await listed_services(channel)
        assert {"millstream.v1.BrokerService", "grpc.health.v1.Health"} <= names
    await server.stop(0)


async def test_reflection_can_be_switched_off() -> None:
    server = GrpcServer("127.0.0.1:0", CollectorRegistry(), reflection=False)
    server.table.add(BROKER_SERVICE, None)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await listed_services(channel)
        assert caught.value.code() == grpc.StatusCode.UNIMPLEMENTED
    await server.stop(0)


async def test_calls_are_counted_under_the_usual_names() -> None:
    registry = CollectorRegistry()
    server = GrpcServer("127.0.0.1:0", registry, reflection=False)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        await health_of(channel, "")
        with pytest.raises(grpc.aio.AioRpcError):
            await health_of(channel, "unheard.of")
    await server.stop(0)
    labels = 'grpc_method="Check",grpc_service="grpc.health.v1.Health",grpc_type="unary"'
    text = generate_latest(registry).decode()
    assert f"grpc_server_started_total{{{labels}}} 2.0" in text
    assert f"grpc_server_msg_received_total{{{labels}}} 2.0" in text
    assert f"grpc_server_msg_sent_total{{{labels}}} 1.0" in text
    assert 'grpc_server_handled_total{grpc_code="NOT_FOUND"' in text
    assert 'grpc_server_handled_total{grpc_code="OK"' in text


async def test_connections_with_a_call_in_progress_are_counted() -> None:
    registry = CollectorRegistry()
    server = GrpcServer("127.0.0.1:0", registry, reflection=False)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        watch = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())
        await watch.read()
        assert registry.get_sample_value("millstream_connections") == 1
        watch.cancel()
    await server.stop(0)
    # gRPC may finish the handler a moment later.
    await until(lambda: registry.get_sample_value("millstream_connections") == 0)


async def test_a_port_in_use_is_refused() -> None:
    first = GrpcServer("127.0.0.1:0", CollectorRegistry(), reflection=False)
    with pytest.raises(RuntimeError):
        GrpcServer(f"127.0.0.1:{first.port}", CollectorRegistry(), reflection=False)
    await first.stop(0)


async def test_a_response_that_is_too_large_gets_an_error_with_a_reason() -> None:
    async def answer(_: None, request: bytes, caller: Caller) -> bytes:
        return bytes(int(request))

    server = GrpcServer("127.0.0.1:0", CollectorRegistry(), reflection=False)
    row = MethodRow("DescribeLogDirs", answer, Operation.NONE, always(), parse=bytes)
    server.table.add(ServiceRows(BROKER_SERVICE.descriptor, row), None)
    await server.start()
    options = [("grpc.max_receive_message_length", -1)]
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}", options=options) as channel:
        fill = channel.unary_unary(BROKER_SERVICE.path("DescribeLogDirs"))
        assert len(await fill(b"%d" % (15 << 20))) == 15 << 20
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await fill(b"%d" % (17 << 20))
        assert error_of(caught.value).reason == "REQUEST_TOO_LARGE"
        assert "request less" in error_of(caught.value).message
    await server.stop(0)


async def call_publish(handler: Callable[..., Any], **options: Any) -> None:
    """Make one call to a plaintext port with this handler."""
    server = GrpcServer("127.0.0.1:0", CollectorRegistry(), reflection=False)
    row = MethodRow("Publish", handler, Operation.NONE, always())
    server.table.add(ServiceRows(BROKER_SERVICE.descriptor, row), None)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        await channel.unary_unary(BROKER_SERVICE.path("Publish"))(b"", **options)
    await server.stop(0)


async def test_a_forwarded_call_names_its_client_and_keeps_its_deadline() -> None:
    seen = []

    async def publish(_: None, request: object, caller: Caller) -> bytes:
        seen.append((caller.address, call_options(caller, 3_600)))
        return b""

    await call_publish(publish, timeout=600)
    [(address, options)] = seen
    assert address.startswith("ipv4:127.0.0.1:")
    assert options["metadata"] == ((CLIENT, address), ("millstream-direct", "1"))
    assert options["timeout"] <= 601


async def test_a_call_forwarded_to_a_plaintext_port_is_anonymous() -> None:
    seen = []

    async def publish(_: None, request: object, caller: Caller) -> bytes:
        seen.append((caller.principal, caller.address, caller.forwarded))
        return b""

    await call_publish(publish, metadata=((CLIENT, "ipv4:10.0.0.9:5"), (PRINCIPAL, b"admin")))
    assert seen == [("", "ipv4:10.0.0.9:5", True)]
