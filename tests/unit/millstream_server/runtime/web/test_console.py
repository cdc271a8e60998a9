"""The console's files over real connections to a server that requires a login."""

import asyncio
import gc
import gzip
import json
import random
import socket
import tracemalloc
from functools import partial

import pytest
from prometheus_client import CollectorRegistry

from millstream.transport.frames import (
    DATA,
    END_STREAM,
    FIRST_WINDOW,
    INITIAL_WINDOW_SIZE,
    PING,
    WINDOW_MAX,
    frame,
    settings_frame,
    window_update,
)
from millstream_server.logs.ingestion.otlp.receiver import OtlpReceiver
from millstream_server.runtime.rpc.callers import Callers
from millstream_server.runtime.rpc.refused_peers import RefusedPeers
from millstream_server.runtime.rpc.screening import screen
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.transport.pending_logins import STALLED
from millstream_server.runtime.transport.server import Server
from millstream_server.runtime.web.console import Console
from millstream_server.runtime.web.console_origins import ConsoleOrigins
from millstream_server.runtime.web.front import WebFront
from millstream_server.runtime.web.static_files import accepts_gzip
from tests.fakes.raw_http2 import RawClient
from tests.fakes.traced_memory import start_tracing
from tests.security.unauthenticated_traffic import GREETING, headers
from tests.unit.millstream_server.runtime.web.test_front import both_versions, response
from tests.waiting import until

pytestmark = pytest.mark.slow

HOST = "127.0.0.1:1"
INDEX = b"<!doctype html><title>Millstream</title>"
SCRIPT = random.Random(0).randbytes(400_000)
# More than the kernel's buffers hold.
LARGE = bytes(8_000_000)
# As in browsers, flow control does not limit a download.
WIDE_OPEN = (
    GREETING
    + settings_frame({INITIAL_WINDOW_SIZE: WINDOW_MAX})
    + window_update(0, WINDOW_MAX - FIRST_WINDOW)
)


def get(version, path, stream_id=1, method="GET", host=HOST, **more):
    """Encode a request without a body."""
    fields = [(name.replace("_", "-").encode(), value.encode()) for name, value in more.items()]
    if version == 1:
        lines = b"".join(b"%b: %b\r\n" % field for field in fields)
        return f"{method} {path} HTTP/1.1\r\nhost: {host}\r\n".encode() + lines + b"\r\n"
    fields.insert(0, (b"host", host.encode()))
    return headers(stream_id, path.encode(), b"", fields, method.encode(), end=True)


class Port:
    """A server on which no request logs in."""

    def __init__(self, console):
        self.refused = []
        registry = CollectorRegistry()
        routes = OtlpReceiver(registry, RefusedPeers(registry), topic="logs", key="").routes
        front = WebFront(["https://app.example"], self._note, routes=routes, console=console)
        self.server = Server(on_refused=self._note, web=front)
        self.server.require_login(partial(screen, CallTable(self.server), Callers()))
        self.number = self.server.add_insecure_port("127.0.0.1:0")

    def _note(self, peer, reason):
        self.refused.append(reason)

    async def __aenter__(self):
        await self.server.start()
        return self

    async def __aexit__(self, *_):
        await self.server.stop(None)

    async def ask(self, version, path, **parts):
        async with RawClient(self.number) as client:
            client.writer.write((WIDE_OPEN if version == 2 else b"") + get(version, path, **parts))
            return await response(version, client.reader)

    async def connect_without_reading(self, data):
        """Send data from a socket whose receive buffer fills at once."""
        loop, endpoint = asyncio.get_running_loop(), socket.socket()
        endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        endpoint.setblocking(False)
        await loop.sock_connect(endpoint, ("127.0.0.1", self.number))
        await loop.sock_sendall(endpoint, data)
        return endpoint


async def settle():
    """Let the server do everything that it can, which takes iterations of the loop, not time."""
    for _ in range(2000):
        await asyncio.sleep(0)


@pytest.fixture
def folder(tmp_path):
    files = tmp_path / "files"
    (files / "console").mkdir(parents=True)
    (files / "index.html").write_bytes(INDEX)
    (files / "console/app.js").write_bytes(SCRIPT)
    (files / "console/app.css").write_text("p {}")
    (files / "console/icon.svg").write_text("<svg/>")
    (tmp_path / "outside.txt").write_text("not a part of the console")
    return files


@pytest.fixture
async def port(folder):
    async with Port(Console(ConsoleOrigins("http", "broker.example"), folder)) as made:
        yield made


@pytest.fixture
async def large(port, folder):
    """The port, after it has loaded its files together with ``/large.js``."""
    (folder / "large.js").write_bytes(LARGE)
    await port.ask(1, "/")
    return port


@both_versions
async def test_each_file_is_served_with_its_type_and_the_security_headers(port, folder, version):
    for path, name, kind in (
        ("/", "index.html", b"text/html; charset=utf-8"),
        ("/?from=a-link", "index.html", b"text/html; charset=utf-8"),
        ("/console/app.js", "console/app.js", b"text/javascript; charset=utf-8"),
        ("/console/app.css", "console/app.css", b"text/css; charset=utf-8"),
        ("/console/icon.svg", "console/icon.svg", b"image/svg+xml"),
    ):
        status, fields, body = await port.ask(version, path)
        assert (status, fields[b"content-type"], body) == (200, kind, (folder / name).read_bytes())
        assert fields[b"content-security-policy"].startswith(b"default-src 'none'; ")
        assert fields[b"x-content-type-options"] == b"nosniff"
        assert fields[b"cache-control"] == b"no-cache"
        for header in (b"referrer", b"cross-origin-resource", b"cross-origin-opener"):
            assert fields[header + b"-policy"] == b"same-origin"
    assert not port.refused


async def test_the_opener_policy_is_omitted_where_browsers_would_report_it_as_an_error(port):
    status, fields, _ = await port.ask(1, "/", host="broker.example:9092")
    assert status == 200
    assert b"cross-origin-opener-policy" not in fields


@both_versions
async def test_a_file_is_compressed_on_request_and_not_sent_twice(port, version):
    _, plain, _ = await port.ask(version, "/")
    _, packed, body = await port.ask(version, "/", accept_encoding="br, gzip")
    assert (packed[b"content-encoding"], gzip.decompress(body)) == (b"gzip", INDEX)
    assert packed[b"vary"] == b"accept-encoding"
    for etags, expected in (
        (plain[b"etag"].decode(), (304, b"")),
        (f'"old", W/{plain[b"etag"].decode()}', (304, b"")),
        (packed[b"etag"].decode(), (200, INDEX)),
    ):
        status, fields, body = await port.ask(version, "/", if_none_match=etags)
        assert (status, body) == expected
        assert fields[b"etag"] == plain[b"etag"]


def test_gzip_with_a_weight_of_zero_is_not_accepted():
    assert accepts_gzip(b"GZIP;q=0.5")
    assert not any(map(accepts_gzip, (b"", b"br", b"gzip;q=0", b"br, gzip; q=0.000")))


async def test_a_head_request_gets_the_length_but_no_body(port):
    async with RawClient(port.number) as client:
        client.writer.write(get(1, "/console/app.js", method="HEAD"))
        head, _, body = (await client.reader.read()).partition(b"\r\n\r\n")
    assert (b"content-length: 400000" in head, body) == (True, b"")
    status, fields, body = await port.ask(2, "/console/app.js", method="HEAD")
    assert (status, fields[b"content-length"], body) == (200, b"400000", b"")


@both_versions
async def test_a_path_outside_the_table_is_not_found_and_not_logged(port, version):
    for path in ("/favicon.ico", "/console", "/../outside.txt", "/console/%2e%2e/index.html"):
        status, fields, _ = await port.ask(version, path)
        assert (status, b"content-security-policy" in fields) == (404, True)
    assert not port.refused


@both_versions
async def test_a_call_by_get_is_still_rejected(port, version):
    for path in ("/millstream.v1.MetadataService/ListTopics", "/v1/logs"):
        assert (await port.ask(version, path))[0] == 405


@both_versions
async def test_an_unknown_host_is_told_which_setting_to_change(port, version):
    status, fields, body = await port.ask(version, "/", host="logs.example:9092")
    assert (status, fields[b"content-type"]) == (403, b"text/plain; charset=utf-8")
    assert b"add http://logs.example:9092 to console.origins" in body
    assert port.refused == [body.decode().strip()]


@both_versions
async def test_the_own_origin_gets_no_cors_headers_and_a_rebound_one_is_rejected(port, version):
    ask = partial(port.ask, version, "/", method="OPTIONS")
    status, fields, _ = await ask(origin=f"http://{HOST}")
    assert (status, b"access-control-allow-origin" in fields) == (204, False)
    _, fields, _ = await ask(origin="https://app.example")
    assert fields[b"access-control-allow-origin"] == b"https://app.example"
    status, _, body = await ask(origin="http://other.example:1", host="other.example:1")
    assert (status, "console.origins" in json.loads(body)["message"]) == (403, True)


@both_versions
async def test_without_the_console_a_page_load_names_the_setting(version):
    async with Port(None) as port:
        for path in ("/", "/favicon.ico"):
            status, _, body = await port.ask(version, path)
            assert (status, b"console.enable" in body) == (405, True)
        assert not port.refused
        assert (await port.ask(version, "/", method="OPTIONS", origin=f"http://{HOST}"))[0] == 403


async def test_missing_files_are_reported_and_read_once_they_exist(port, folder):
    (folder / "index.html").unlink()
    assert (await port.ask(1, "/"))[0] == 500
    assert "has no index.html" in port.refused[0]
    (folder / "index.html").write_bytes(INDEX)
    assert (await port.ask(1, "/"))[2] == INDEX


async def test_a_browser_on_a_slow_network_may_request_files_while_its_socket_is_full(large):
    endpoint = await large.connect_without_reading(WIDE_OPEN + get(2, "/large.js"))
    await settle()
    endpoint.sendall(get(2, "/console/app.js", 3) + get(2, "/", 5))
    await settle()
    client, bodies, ended = RawClient(large.number), {one: bytearray() for one in (1, 3, 5)}, 0
    client.reader, client.writer = await asyncio.open_connection(sock=endpoint)
    while ended < len(bodies):
        _, flags, stream_id, payload = await client.next_frame(DATA)
        bodies[stream_id] += payload
        ended += flags & END_STREAM
    client.writer.close()
    assert bodies == {1: LARGE, 3: SCRIPT, 5: INDEX}


async def test_a_client_that_keeps_sending_but_reads_no_file_is_closed(large):
    with await large.connect_without_reading(WIDE_OPEN + get(2, "/large.js")) as endpoint:
        await settle()
        endpoint.sendall(frame(PING, 0, 0, bytes(8)) * 100)
        await until(lambda: STALLED in large.refused)


@pytest.mark.sampled
@both_versions
async def test_a_client_that_reads_no_file_holds_little_memory(large, version):
    requests = [get(version, "/large.js", stream_id) for stream_id in range(1, 17, 2)]
    data = requests[0] if version == 1 else WIDE_OPEN + b"".join(requests)
    start_tracing()
    try:
        with await large.connect_without_reading(data):
            await settle()
            gc.collect()
            held = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert held < 192 * 1024
    assert not large.refused
