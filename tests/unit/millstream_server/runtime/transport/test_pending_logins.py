"""The limits on the number and the lifetime of connections that have not logged in."""

import asyncio
import gc
import socket
import ssl
import weakref
from contextlib import AsyncExitStack, suppress

import grpc
import pytest

from millstream.transport import Channel
from millstream.transport.frames import GOAWAY, SETTINGS, ErrorCode
from millstream_server.runtime.transport import connection_limiter, pending_logins
from millstream_server.runtime.transport.pending_logins import STALLED, AnonymousRequest
from millstream_server.runtime.transport.server import Server
from millstream_server.runtime.web.front import WebFront
from tests.fakes.certificate_authority import Authority
from tests.fakes.raw_http2 import RawClient
from tests.security.unauthenticated_traffic import GREETING, headers
from tests.waiting import until

LOGIN = (("authorization", "valid"),)
# Tests wait for this lifetime to expire, but a login on a busy machine must also fit into it.
LIFETIME_S = 4
TOO_MANY = "too many connections have not logged in"
PREFLIGHT = b"OPTIONS / HTTP/1.1\r\nhost: a\r\naccess-control-request-headers: %b\r\n\r\n"


class Port:
    """A server that requires a login, and has the method ``/test.Service/Mirror``."""

    def __init__(self, stack):
        self.stack = stack
        self.refused, self.screened = [], 0
        self.verified = asyncio.Event()
        self.verified.set()

    async def start(self, tls=None):
        async def mirror(requests, context):
            async for request in requests:
                await context.write(request)

        def note(peer, reason):
            self.refused.append(reason)

        server = Server(on_refused=note, web=WebFront((), note))
        handlers = {"Mirror": grpc.stream_stream_rpc_method_handler(mirror)}
        server.add_registered_method_handlers("test.Service", handlers)
        server.require_login(self.screen)
        address = "127.0.0.1:0"
        self.number = (
            server.add_tls_port(address, lambda: tls) if tls else server.add_insecure_port(address)
        )
        await server.start()
        self.stack.push_async_callback(server.stop, None)

    async def screen(self, method, path, fields, peer):
        self.screened += 1
        await self.verified.wait()
        credentials = dict(fields).get(b"authorization")
        if credentials == b"bug":
            raise ZeroDivisionError
        return None if credentials == b"valid" else AnonymousRequest(path, fields, 10)

    async def channel(self, tls=None):
        channel = Channel(f"127.0.0.1:{self.number}", tls=tls, server_name="localhost")
        return await self.stack.enter_async_context(channel)

    async def raw(self, *, greets=True):
        client = await self.stack.enter_async_context(RawClient(self.number))
        if greets:
            client.greet()
            await client.next_frame(SETTINGS)
        return client


@pytest.fixture
async def port():
    async with AsyncExitStack() as stack:
        yield Port(stack)


@pytest.fixture
def contexts(tmp_path):
    """The TLS contexts of a server, of a client without a certificate and of one with it."""
    authority = Authority(tmp_path)
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca)
    server.verify_mode = ssl.CERT_OPTIONAL
    server.load_cert_chain(*authority.issue("server", "localhost"))
    plain, certified = (ssl.create_default_context(cafile=authority.ca) for _ in range(2))
    certified.load_cert_chain(*authority.issue("client"))
    return server, plain, certified


def begin(channel, metadata=()):
    return channel.stream_stream("/test.Service/Mirror")(metadata=metadata)


async def mirrors(call, message=bytes(100)):
    await call.write(message)
    return await call.read() == message


@pytest.mark.slow
async def test_an_unauthenticated_peer_is_closed_after_its_lifetime_and_its_client_reconnects(
    port, monkeypatch
):
    monkeypatch.setattr(pending_logins, "_LIFETIME_S", LIFETIME_S)
    monkeypatch.setattr(pending_logins, "_GRACE_S", 0.5)
    await port.start()
    known, early = begin(await port.channel(), LOGIN), await port.channel()
    assert await mirrors(known)
    await early.channel_ready()
    busy, silent, http1 = (
        await port.raw(),
        await port.raw(greets=False),
        await port.raw(greets=False),
    )
    busy.begin(1)
    http1.writer.write(b"POST / HTTP/1.1\r\n")
    assert await busy.goaway() == (ErrorCode.NO_ERROR, "")
    assert (await silent.reader.read(), await http1.reader.read()) == (b"", b"")
    await until(lambda: early.get_state() is grpc.ChannelConnectivity.IDLE)
    assert await mirrors(begin(early, LOGIN))
    assert await mirrors(known)
    assert not port.refused


@pytest.mark.slow
async def test_a_login_that_outlasts_the_lifetime_still_gets_its_call(port, monkeypatch):
    monkeypatch.setattr(pending_logins, "_LIFETIME_S", LIFETIME_S)
    monkeypatch.setattr(
        "millstream_server.runtime.transport.server_connection._LAST_STREAMS_S", 0.0
    )
    await port.start()
    port.verified.clear()
    channel = await port.channel()
    call = begin(channel, LOGIN)
    await call.wait_for_connection()
    await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
    await asyncio.sleep(0.05)
    port.verified.set()
    assert await mirrors(call)


async def test_a_new_connection_displaces_the_oldest_unauthenticated_peer_but_no_client(
    port, monkeypatch
):
    monkeypatch.setattr(connection_limiter, "_PLAINTEXT_MAX", 2)
    monkeypatch.setattr(connection_limiter, "_PROTECTED_S", 0.3)
    await port.start()
    known = begin(await port.channel(), LOGIN)
    assert await mirrors(known)
    first, second = await port.raw(), await port.raw()
    await port.raw(greets=False)
    assert await first.goaway() == (ErrorCode.NO_ERROR, "")
    assert await mirrors(begin(await port.channel(), LOGIN))
    await second.next_frame(GOAWAY)
    assert await mirrors(known)
    assert port.refused == [TOO_MANY] * 2


async def test_a_new_tls_handshake_displaces_the_oldest_one(port, monkeypatch, contexts):
    monkeypatch.setattr(connection_limiter, "_TLS_MAX", 1)
    monkeypatch.setattr(connection_limiter, "_PROTECTED_S", 0.3)
    await port.start(contexts[0])
    silent, first = await port.raw(greets=False), await port.channel(contexts[1])
    await first.channel_ready()
    assert not await silent.frames()
    assert await mirrors(begin(await port.channel(contexts[1]), LOGIN))
    await first.wait_for_state_change(grpc.ChannelConnectivity.READY)
    assert port.refused == [TOO_MANY] * 2


@pytest.mark.parametrize("data", [GREETING, PREFLIGHT % b"a"], ids=["HTTP/2", "HTTP/1.1"])
async def test_a_closed_unauthenticated_peer_frees_its_tls_buffers_without_the_cycle_collector(
    port, contexts, data
):
    sessions = []
    contexts[0].sni_callback = lambda session, *_: sessions.append(weakref.ref(session))
    await port.start(contexts[0])
    gc.disable()
    port.stack.callback(gc.enable)
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port.number, ssl=contexts[1], server_hostname="localhost"
    )
    writer.write(data)
    await reader.read(1)
    writer.transport.abort()
    await until(lambda: sessions[0]() is None)


async def test_a_client_certificate_counts_as_a_login(port, contexts):
    await port.start(contexts[0])
    assert await mirrors(begin(await port.channel(contexts[2])))
    assert not port.screened
    call = begin(await port.channel(contexts[1]))
    await call.write(bytes(100))
    assert await call.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


@pytest.mark.parametrize("uses_tls", [False, True])
async def test_calls_wait_for_the_first_login_and_are_not_screened_after_it(
    port, contexts, uses_tls
):
    await port.start(contexts[0] if uses_tls else None)
    port.verified.clear()
    channel = await port.channel(contexts[1] if uses_tls else None)
    calls = [mirrors(begin(channel, LOGIN), bytes(size)) for size in [3_000_000] + [100] * 50]
    results = asyncio.gather(*calls)
    await until(lambda: port.screened)
    await asyncio.sleep(0.05)
    port.verified.set()
    assert all(await results)
    assert port.screened == 1


async def test_a_failure_of_the_screening_closes_the_connection(port):
    failures = []
    asyncio.get_running_loop().set_exception_handler(lambda _, one: failures.append(one))
    await port.start()
    call = begin(await port.channel(), (("authorization", "bug"),))
    assert await call.code() is grpc.StatusCode.UNAVAILABLE
    assert [type(failure["exception"]) for failure in failures] == [ZeroDivisionError]


@pytest.mark.parametrize("is_http1", [False, True])
async def test_an_unauthenticated_peer_that_does_not_read_is_closed(port, is_http1):
    await port.start()
    loop = asyncio.get_running_loop()
    names = b"a" * 15_000  # the response to a preflight repeats them
    with socket.socket() as endpoint, suppress(ConnectionError):
        endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
        endpoint.setblocking(False)
        await loop.sock_connect(endpoint, ("127.0.0.1", port.number))
        if not is_http1:
            await loop.sock_sendall(endpoint, GREETING)
        while not port.refused:
            more, screened = [(b"access-control-request-headers", names)], port.screened
            request = headers(2 * screened + 1, b"/", more=more, method=b"OPTIONS", end=True)
            await loop.sock_sendall(endpoint, PREFLIGHT % names if is_http1 else request)
            while port.screened == screened and not port.refused:  # noqa: ASYNC110
                await asyncio.sleep(0)
            for _ in range(20):  # a pipelined HTTP/1.1 request would not be served
                await asyncio.sleep(0)
    assert port.refused == [STALLED]


@pytest.mark.parametrize("uses_tls", [False, True])
async def test_a_crowd_above_the_limit_waits_instead_of_displacing_slow_logins(
    port, monkeypatch, contexts, uses_tls
):
    monkeypatch.setattr(connection_limiter, "_PLAINTEXT_MAX", 3)
    monkeypatch.setattr(connection_limiter, "_TLS_MAX", 3)
    monkeypatch.setattr(connection_limiter, "_PROTECTED_S", 60.0)
    await port.start(contexts[0] if uses_tls else None)
    port.verified.clear()
    channels = [await port.channel(contexts[1] if uses_tls else None) for _ in range(12)]
    results = asyncio.gather(*(mirrors(begin(channel, LOGIN)) for channel in channels))
    await until(lambda: port.screened >= 3)
    await asyncio.sleep(0.1)
    assert port.screened == 3
    port.verified.set()
    assert all(await results)
    assert not port.refused
