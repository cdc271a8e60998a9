"""Only nodes may call internal methods: tests every method, over real TLS, with different callers.

The services come from the descriptors of the internal package, so new ones are tested too.
"""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from prometheus_client import CollectorRegistry

import millstream.v1
import millstream_protocol.v1
from millstream.v1 import broker_service_pb2 as broker
from millstream_server.broker.servicer import BROKER_SERVICE
from millstream_server.runtime.network.channels import OPTIONS
from millstream_server.runtime.network.tls import NodeTls, TlsFiles
from millstream_server.runtime.network.tls_renewal import RenewedTls
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.rpc.callers import PRINCIPAL, Caller, Callers
from millstream_server.runtime.rpc.forwarding import forward
from millstream_server.runtime.rpc.grpc_server import GrpcServer
from millstream_server.runtime.rpc.rows import PUBLIC_PREFIXES, MethodRow, ServiceRows
from millstream_server.runtime.transport.forwarding import CLIENT
from tests.fakes.certificate_authority import LOOPBACK, Authority, node_name
from tests.fakes.services import INTERNAL_SERVICES, PUBLIC_SERVICES, services_of, with_handlers

pytestmark = pytest.mark.slow

CLUSTER = "logs"


def paths(package: Any) -> list[str]:
    return [
        f"/{service.full_name}/{method.name}"
        for service in services_of(package)
        for method in service.methods
    ]


INTERNAL = paths(millstream_protocol.v1)
PUBLIC = paths(millstream.v1)


class Port:
    """A node's port whose methods do nothing, and helpers to call them."""

    def __init__(self, folder: Path) -> None:
        self.authority = Authority(folder)
        self.called: list[str] = []
        self.callers: list[Caller] = []
        self.registry = CollectorRegistry()
        certificate, key = self.authority.issue("one", node_name(CLUSTER, 1), *LOOPBACK)
        files = TlsFiles(str(certificate), str(key), str(self.authority.ca))
        tls = RenewedTls(files, CLUSTER, 1, host="localhost")
        self.server = GrpcServer(
            "127.0.0.1:0",
            self.registry,
            reflection=True,
            callers=Callers(CLUSTER),
            tls=tls.server_context,
        )
        for service in (*PUBLIC_SERVICES, *INTERNAL_SERVICES):
            self.server.table.add(with_handlers(service, self.handler_of), self)

    @staticmethod
    def handler_of(method: Any) -> Any:
        """A handler that records its call, and returns an empty response."""

        async def respond(port: Port, request: Any, caller: Caller) -> bytes:
            port.called.append(method.name)
            port.callers.append(caller)
            return b""

        async def stream(port: Port, request: Any, caller: Caller) -> AsyncIterator[bytes]:
            yield await respond(port, request, caller)

        return stream if method.server_streaming and not method.client_streaming else respond

    def channel(self, *names: str) -> grpc.aio.Channel:
        """A channel of a caller with a certificate of these names."""
        certificate, key = self.authority.issue("caller", *names)
        credentials = grpc.ssl_channel_credentials(
            self.authority.ca.read_bytes(), key.read_bytes(), certificate.read_bytes()
        )
        options = (("grpc.use_local_subchannel_pool", 1),)
        return grpc.aio.secure_channel(f"127.0.0.1:{self.server.port}", credentials, options)

    async def call(self, channel: grpc.aio.Channel, path: str) -> grpc.StatusCode:
        """The status of a call without a request, or with an empty one."""
        service, _, name = path.removeprefix("/").partition("/")
        method = next(
            method
            for package in (millstream.v1, millstream_protocol.v1)
            for found in services_of(package)
            if found.full_name == service
            for method in found.methods
            if method.name == name
        )
        kinds = ("unary", "stream")
        kind = f"{kinds[method.client_streaming]}_{kinds[method.server_streaming]}"
        # Send no message. If a message is still being sent when the call is rejected, gRPC
        # sometimes returns an internal error instead of the status.
        request = iter(()) if method.client_streaming else b""
        call = getattr(channel, kind)(path)(request, timeout=10)
        if method.server_streaming:
            with contextlib.suppress(grpc.RpcError):
                [_ async for _ in call]
        code: grpc.StatusCode = await call.code()
        return code

    def refused(self, reason: str) -> float:
        """The number of rejected calls, from the metric."""
        sample = self.registry.get_sample_value(
            "millstream_refused_peers_total", {"reason": reason}
        )
        return sample or 0.0


@pytest.fixture
async def port(tmp_path: Path) -> AsyncIterator[Port]:
    made = Port(tmp_path)
    await made.server.start()
    yield made
    await made.server.stop(0)


def test_there_are_internal_methods_to_test() -> None:
    assert "/millstream_server.v1.RaftService/SendMessages" in INTERNAL
    assert "/millstream_server.v1.ControllerService/NodeSession" in INTERNAL
    assert not [path for path in INTERNAL if path.startswith(PUBLIC_PREFIXES)]
    assert all(path.startswith(PUBLIC_PREFIXES) for path in PUBLIC)


@pytest.mark.parametrize(
    "names",
    [
        ["client.example"],
        [node_name("another", 2)],
        [node_name(CLUSTER, 2), node_name(CLUSTER, 3)],
        [f"*.{CLUSTER}.millstream.internal"],
    ],
    ids=["a client", "a node of another cluster", "two nodes", "a wildcard"],
)
async def test_no_internal_method_is_open_to_others(port: Port, names: list[str]) -> None:
    async with port.channel(*names) as channel:
        codes = {path: await port.call(channel, path) for path in INTERNAL}
    assert codes == dict.fromkeys(INTERNAL, grpc.StatusCode.PERMISSION_DENIED)
    assert port.called == []
    assert port.refused("not_a_node") == len(INTERNAL)


async def test_every_internal_method_is_open_to_a_node_of_the_cluster(port: Port) -> None:
    async with port.channel(node_name(CLUSTER, 2)) as channel:
        codes = {path: await port.call(channel, path) for path in INTERNAL}
    assert codes == dict.fromkeys(INTERNAL, grpc.StatusCode.OK)
    assert port.refused("not_a_node") == 0


async def test_every_public_method_is_open_to_a_client(port: Port) -> None:
    async with port.channel("client.example") as channel:
        codes = {path: await port.call(channel, path) for path in PUBLIC}
    assert codes == dict.fromkeys(PUBLIC, grpc.StatusCode.OK)


@pytest.mark.parametrize(("meant", "reached"), [(1, True), (2, False)])
async def test_a_connection_to_a_node_reaches_that_node_or_fails(
    port: Port, meant: int, reached: bool
) -> None:
    """Node 1 listens. A connection to another node at the same address fails."""
    certificate, key = port.authority.issue("three", node_name(CLUSTER, 3))
    files = TlsFiles(str(certificate), str(key), str(port.authority.ca))
    address = f"127.0.0.1:{port.server.port}"
    async with NodeTls.load(files, CLUSTER, 3).dial(meant, address, OPTIONS) as channel:
        code = await port.call(channel, "/millstream_server.v1.ControllerService/DescribeQuorum")
    assert code is (grpc.StatusCode.OK if reached else grpc.StatusCode.UNAVAILABLE)
    assert port.called == ["DescribeQuorum"] * reached


async def test_methods_of_future_services_are_internal_by_default(port: Port) -> None:
    """Only the methods of public packages are open to everyone."""
    descriptor, name = INTERNAL_METHOD.containing_service, INTERNAL_METHOD.name

    def future_service(operation: Operation) -> ServiceRows:
        row = MethodRow(name, port.handler_of(INTERNAL_METHOD), operation, always())
        return ServiceRows(descriptor, row, name="millstream_next.v1.Service")

    with pytest.raises(ValueError, match="must be CLUSTER_ACTION"):
        future_service(Operation.READ)
    port.server.table.add(future_service(Operation.CLUSTER_ACTION), port)
    async with port.channel("client.example") as channel:
        call = channel.unary_unary(f"/millstream_next.v1.Service/{name}")(b"", timeout=10)
        assert await call.code() is grpc.StatusCode.PERMISSION_DENIED
    assert port.called == []


PUBLISH = BROKER_SERVICE.path("Publish")
AS_ADMIN = ((CLIENT, "ipv4:10.0.0.9:5"), (PRINCIPAL, b"admin.example"))


@pytest.mark.parametrize("path", [PUBLISH, "/millstream_server.v1.ControllerService/Execute"])
@pytest.mark.parametrize("principal", ["zoë.example", ""])
async def test_the_receiver_of_a_forwarded_call_sees_the_original_caller(
    port: Port, path: str, principal: str
) -> None:
    async with port.channel(node_name(CLUSTER, 2)) as channel:
        await forward(channel.unary_unary(path), b"", Caller(principal, "ipv4:10.0.0.9:5"), 60)
    [caller] = port.callers
    assert (caller.principal, caller.address) == (principal, "ipv4:10.0.0.9:5")
    assert (caller.forwarded, caller.node_id) == (True, 2)


async def test_a_call_that_is_forwarded_for_a_node_has_the_principal_of_nodes(port: Port) -> None:
    coordinator = Caller(node_name(CLUSTER, 3), "ipv4:10.0.0.9:5", node_id=3)
    async with port.channel(node_name(CLUSTER, 2)) as channel:
        await forward(channel.unary_unary(PUBLISH), b"", coordinator, 60)
    assert [caller.principal for caller in port.callers] == ["millstream-node"]


@pytest.mark.parametrize("name", ["client.example", node_name("another", 2)])
async def test_a_client_cannot_pose_as_another_caller(port: Port, name: str) -> None:
    request = broker.PublishRequest(forwarded=True).SerializeToString()
    async with port.channel(name) as channel:
        await channel.unary_unary(PUBLISH)(request, metadata=AS_ADMIN, timeout=10)
    [caller] = port.callers
    assert (caller.principal, caller.forwarded, caller.from_node) == (name, False, False)
    assert caller.address.startswith("ipv4:127.0.0.1:")


INTERNAL_METHOD = next(
    method
    for service in services_of(millstream_protocol.v1)
    for method in service.methods
    if not method.client_streaming and not method.server_streaming
)
