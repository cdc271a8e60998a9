"""The admin port serves metrics and probes, and nothing else."""

import asyncio
import gzip
import socket

import grpc
import pytest
from prometheus_client import CollectorRegistry, Counter

from millstream.transport import Channel
from millstream_server.runtime.monitoring.admin_server import AdminServer


async def ask(port: int, raw: bytes, host: str = "127.0.0.1") -> bytes:
    reader, writer = await asyncio.open_connection(host, port)
    writer.write(raw)
    answer = await reader.read()
    writer.close()
    return answer


async def get(port: int, path: str) -> tuple[int, bytes]:
    answer = await ask(port, f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    head, _, body = answer.partition(b"\r\n\r\n")
    return int(head.split()[1]), body


async def test_metrics_and_probes() -> None:
    registry = CollectorRegistry()
    Counter("millstream_test", "Counts.", registry=registry).inc(3)
    ready = False
    admin = AdminServer(registry, lambda: ready)
    port = await admin.start("127.0.0.1", 0)
    status, body = await get(port, "/metrics?name=all")
    assert status == 200
    assert b"millstream_test_total 3.0" in body
    assert (await get(port, "/healthz"))[0] == 200
    assert (await get(port, "/readyz"))[0] == 503
    ready = True
    assert (await get(port, "/readyz"))[0] == 200
    assert (await get(port, "/etc/passwd"))[0] == 404
    await admin.stop()


async def test_a_probe_needs_no_host_header() -> None:
    admin = AdminServer(CollectorRegistry(), lambda: True)
    port = await admin.start("127.0.0.1", 0)
    for request in (b"GET /readyz HTTP/1.1\r\n\r\n", b"HEAD /healthz HTTP/1.1\n\n"):
        assert (await ask(port, request)).startswith(b"HTTP/1.1 200")
    await admin.stop()


async def test_long_responses_are_compressed_for_clients_that_accept_gzip() -> None:
    registry = CollectorRegistry()
    counter = Counter("millstream_test", "Counts.", ("partition",), registry=registry)
    for number in range(3_000):
        counter.labels(str(number)).inc()
    admin = AdminServer(registry, lambda: True)
    port = await admin.start("127.0.0.1", 0)
    _, plain = await get(port, "/metrics")
    for accepted, packs in (
        ("gzip", True), ("deflate, gzip;q=1.0, *;q=0.5", True), ("gzip;q=0, br", False),
    ):  # fmt: skip
        request = f"GET /metrics HTTP/1.0\r\nAccept-Encoding: {accepted}\r\n\r\n"
        head, _, body = (await ask(port, request.encode())).partition(b"\r\n\r\n")
        assert (b"content-encoding: gzip" in head) == packs
        assert (gzip.decompress(body) if packs else body) == plain
        assert (len(body) < len(plain) / 5) == packs
    await admin.stop()


async def test_a_node_has_started_before_it_is_ready() -> None:
    admin = AdminServer(CollectorRegistry(), lambda: False, lambda: started)
    port = await admin.start("127.0.0.1", 0)
    started = False
    assert (await get(port, "/startupz"))[0] == 503
    started = True
    assert (await get(port, "/startupz"))[0] == 200
    assert (await get(port, "/readyz"))[0] == 503
    await admin.stop()


async def test_malformed_requests_are_rejected_and_break_nothing() -> None:
    admin = AdminServer(CollectorRegistry(), lambda: True)
    port = await admin.start("127.0.0.1", 0)
    assert await ask(port, b"POST /metrics HTTP/1.0\r\n\r\n") != b""
    assert (await ask(port, b"\x00" * 100)).startswith(b"HTTP/1.1 400")
    assert (await get(port, "/healthz"))[0] == 200
    await admin.stop()


async def test_a_client_that_closes_its_side_after_the_request_gets_the_response() -> None:
    admin = AdminServer(CollectorRegistry(), lambda: True)
    reader, writer = await asyncio.open_connection("127.0.0.1", await admin.start("127.0.0.1", 0))
    writer.write(b"HEAD /metrics HTTP/1.0\r\n\r\n")
    writer.write_eof()
    assert (await reader.read()).startswith(b"HTTP/1.1 200")
    writer.close()
    await admin.stop()


async def test_an_exporter_and_a_client_learn_that_they_use_the_admin_port() -> None:
    admin = AdminServer(CollectorRegistry(), lambda: True)
    port = await admin.start("127.0.0.1", 0)
    response = await ask(port, b"POST /v1/logs HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}")
    assert response.startswith(b"HTTP/1.1 405")
    assert b"this is the admin port" in response
    async with Channel(f"127.0.0.1:{port}") as channel:
        with pytest.raises(grpc.aio.AioRpcError, match="HTTP/1 response, such as the admin port"):
            await channel.unary_unary("/test.Service/Any")(b"", timeout=10)
    await admin.stop()


async def test_a_stop_closes_open_connections_and_logs_nothing(
    caplog: pytest.LogCaptureFixture,
) -> None:
    admin = AdminServer(CollectorRegistry(), lambda: True)
    port = await admin.start("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET /healthz HT")  # an unfinished request
    assert (await get(port, "/healthz"))[0] == 200  # so the server has accepted the first one
    mine = asyncio.all_tasks()
    await admin.stop()
    left = asyncio.all_tasks() & mine - {asyncio.current_task()}
    assert not left
    assert await reader.read() == b""
    writer.close()
    assert not caplog.records


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize("everywhere", ["0.0.0.0", "::"])
async def test_all_addresses_means_ipv4_and_ipv6(everywhere: str) -> None:
    admin = AdminServer(CollectorRegistry(), lambda: True)
    port = await admin.start(everywhere, 0)
    for host in ("127.0.0.1", "::1"):
        assert b" 200 " in await ask(port, b"GET /healthz HTTP/1.0\r\n\r\n", host)
    await admin.stop()
