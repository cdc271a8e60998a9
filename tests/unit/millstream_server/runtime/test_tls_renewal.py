"""Renewed TLS files are used without a restart, and unusable ones never replace working ones."""

import asyncio
import os
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from millstream_server.runtime.network.channels import OPTIONS
from millstream_server.runtime.network.tls import TlsFiles
from millstream_server.runtime.network.tls_renewal import RenewedTls, report_expiry
from millstream_server.runtime.rpc.grpc_server import GrpcServer
from tests.fakes.certificate_authority import LOOPBACK, Authority, node_name
from tests.waiting import until

CLUSTER, NODE = "c", 1
EXPIRY = "millstream_certificate_expiry_timestamp_seconds"


class Node:
    """A gRPC port whose TLS files the tests change."""

    def __init__(self, folder: Path, *, optional: bool = False) -> None:
        self.authority = Authority(folder / "issued")
        self.certificate, self.key = folder / "node.pem", folder / "node.key"
        self.ca = folder / "ca.pem"
        self.ca.write_bytes(self.authority.ca.read_bytes())
        self.write(*self.issue(30))
        self.registry = CollectorRegistry()
        files = TlsFiles(str(self.certificate), str(self.key), str(self.ca), optional)
        self.tls = RenewedTls(files, CLUSTER, NODE, host="127.0.0.1", period_s=0.01)
        report_expiry(self.registry, [self.tls])
        credentials = self.tls.server_context
        self.server = GrpcServer(
            "127.0.0.1:0", CollectorRegistry(), reflection=False, tls=credentials
        )

    def issue(self, days: int, authority: Authority | None = None) -> tuple[bytes, bytes]:
        """Create a new certificate for the node, and its key."""
        issuer = authority or self.authority
        name = node_name(CLUSTER, NODE)
        certificate, key = issuer.issue("next", name, *LOOPBACK, days=days)
        return certificate.read_bytes(), key.read_bytes()

    def write(self, certificate: bytes, key: bytes) -> None:
        """Write the certificate and the key to the paths that the node reads."""
        self.certificate.write_bytes(certificate)
        self.key.write_bytes(key)

    @property
    def expires_at_s(self) -> float:
        """The expiry time, from the metrics."""
        return self.registry.get_sample_value(EXPIRY) or 0.0

    async def presented(self, *, client: Authority | None = None) -> float:
        """The expiry time of the certificate that a new connection receives. Raises OSError if the
        port rejects a client with a certificate from this CA."""
        context = ssl.create_default_context(cafile=self.ca)
        context.set_alpn_protocols(["h2"])
        context.load_cert_chain(*(client or self.authority).issue("client"))
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self.server.port, ssl=context, server_hostname=node_name(CLUSTER, NODE)
        )
        shown = writer.get_extra_info("peercert")
        # The server sends its first frame only after it has accepted the client's certificate.
        if not await reader.read(1):
            raise ConnectionResetError
        writer.close()
        return float(ssl.cert_time_to_seconds(shown["notAfter"]))


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    made = Node(tmp_path)
    await made.server.start()
    yield made
    made.tls.stop()
    await made.server.stop(0)


async def test_new_connections_get_the_renewed_certificate_and_old_ones_stay_open(
    node: Node,
) -> None:
    first = node.expires_at_s
    assert await node.presented() == first
    address = f"127.0.0.1:{node.server.port}"
    async with node.tls.dial(NODE, address, OPTIONS) as before:
        await before.channel_ready()
        node.write(*node.issue(60))
        node.tls.start()
        await until(lambda: node.expires_at_s != first)
        assert await node.presented() == node.expires_at_s > first
        health = before.unary_unary("/grpc.health.v1.Health/Check")
        await health(b"")
        async with node.tls.dial(NODE, address, OPTIONS) as after:
            await after.channel_ready()


@pytest.mark.parametrize("optional", [False, True])
async def test_renewal_keeps_whether_clients_need_a_certificate(
    tmp_path: Path, optional: bool
) -> None:
    node = Node(tmp_path, optional=optional)
    await node.server.start()
    first = node.tls.server_context()
    node.write(*node.issue(60))
    await node.tls.reload()
    renewed = node.tls.server_context()
    await node.server.stop(0)
    assert renewed is not first
    expected = ssl.CERT_OPTIONAL if optional else ssl.CERT_REQUIRED
    assert first.verify_mode == renewed.verify_mode == expected


async def test_a_secret_that_is_replaced_through_a_link_is_reloaded(node: Node) -> None:
    folder = node.certificate.parent
    certificate, key = node.issue(60)
    (folder / "..2").mkdir()
    for path, content in ((node.certificate, certificate), (node.key, key)):
        (folder / "..2" / path.name).write_bytes(content)
        # The same size and times as before: only the content differs.
        os.utime(folder / "..2" / path.name, (0, 0))
        (folder / "link").symlink_to(folder / "..2" / path.name)
        (folder / "link").rename(path)
    first = node.expires_at_s
    await node.tls.reload()
    assert await node.presented() == node.expires_at_s > first


@pytest.mark.parametrize("fault", ["half written", "another key", "expired", "empty", "gone"])
async def test_unusable_files_do_not_replace_a_working_certificate(node: Node, fault: str) -> None:
    first = node.expires_at_s
    certificate, key = node.issue(60)
    match fault:
        case "half written":
            node.write(certificate[:300], key)
        case "another key":
            node.certificate.write_bytes(certificate)
        case "expired":
            name = node_name(CLUSTER, NODE)
            late = node.authority.issue("late", name, expired=True)
            node.write(*(path.read_bytes() for path in late))
        case "empty":
            node.write(b"", b"")
        case "gone":
            node.key.unlink()
    with capture_logs() as lines:
        await node.tls.reload()
        assert not lines
        for _ in range(3):
            await node.tls.reload()
    assert [line["log_level"] for line in lines] == ["warning"]
    assert await node.presented() == node.expires_at_s == first
    node.write(certificate, key)
    await node.tls.reload()
    assert await node.presented() == node.expires_at_s > first


async def test_a_new_authority_is_trusted_in_addition_to_the_old_one(
    node: Node, tmp_path: Path
) -> None:
    following = Authority(tmp_path / "following")
    with pytest.raises(OSError):
        await node.presented(client=following)
    node.ca.write_bytes(node.authority.ca.read_bytes() + following.ca.read_bytes())
    await node.tls.reload()
    await node.presented(client=following)
    node.write(*node.issue(60, following))
    await node.tls.reload()
    assert await node.presented() == node.expires_at_s


async def test_files_that_change_during_every_check_do_not_stop_the_checks(node: Node) -> None:
    """A check may run between two writes; a later check finds the complete files."""
    first, finished = node.expires_at_s, node.issue(60)
    node.tls.start()
    for number in range(200):
        if number % 3:
            node.write(*(part[: number * 7] for part in finished))
        else:
            node.key.unlink()
            node.certificate.unlink()
        await asyncio.sleep(0.001)
    node.write(*finished)
    await until(lambda: node.expires_at_s > first)
    assert await node.presented() == node.expires_at_s
