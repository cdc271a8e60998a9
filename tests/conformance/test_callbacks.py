"""Reading and writing messages in callbacks, which the transport offers in addition to grpc.aio."""

import asyncio
import random

import grpc
import pytest

from tests.conformance.grpc_peers import peers
from tests.waiting import until

both = grpc.stream_stream_rpc_method_handler


def mixed_messages():
    """Small messages, which are handled in callbacks, among large ones, which need the task."""
    chance = random.Random(1)
    return [bytes([n]) * chance.choice((0, 1, 100, 5_000, 300_000)) for n in range(200)]


@pytest.mark.parametrize("client", ["own", "grpcio"])
async def test_the_server_handles_requests_of_all_sizes_in_order(client):
    handled = []

    async def collect(_, call):
        assert not await call.read_each(handled.append)

    async with peers("own", client, {"Collect": both(collect)}) as ends:
        call = ends.both("Collect")(iter(mixed_messages()))
        assert await call.code() is grpc.StatusCode.OK
    assert handled == mixed_messages()


@pytest.mark.parametrize("server", ["own", "grpcio"])
async def test_the_client_handles_responses_in_order_and_then_raises_the_status(server):
    async def send(_, call):
        for message in mixed_messages():
            await call.write(message)
        await call.abort(grpc.StatusCode.NOT_FOUND, "no more")

    async with peers(server, "own", {"Send": both(send)}) as ends:
        handled = []
        with pytest.raises(grpc.aio.AioRpcError, match="no more"):
            await ends.both("Send")().read_each(handled.append)
    assert handled == mixed_messages()


async def test_a_small_message_wakes_no_task():
    tasks = []

    async def echo(_, call):
        def handle(message):
            tasks.append(asyncio.current_task())
            call.write_now(message)

        await call.read_each(handle)

    async with peers("own", "own", {"Echo": both(echo)}) as ends:
        call = ends.both("Echo")()
        for message in (b"first", b"second", b"third"):
            await call.write(message)
            assert await call.read() == message
    assert tasks[1:] == [None, None]


async def test_a_handler_stops_the_reading_and_later_messages_wait():
    handled, resume = [], asyncio.Event()

    def handle(message):
        handled.append(message)
        return message == b"stop"

    async def serve(_, call):
        call.write_now(await call.read())
        assert await call.read_each(handle)
        await resume.wait()
        await call.read_each(handle)

    async with peers("own", "own", {"Serve": both(serve)}) as ends:
        call = ends.both("Serve")()
        await call.write(b"hello")
        await call.read()
        for message in (b"a", b"stop", b"b", b"c"):
            assert call.write_now(message)
        await call.done_writing()
        await until(lambda: handled)
        assert handled == [b"a", b"stop"]
        resume.set()
        assert await call.code() is grpc.StatusCode.OK
    assert handled == [b"a", b"stop", b"b", b"c"]


async def test_the_error_of_a_handler_fails_only_its_call():
    async def serve(_, call):
        await call.read_each(lambda message: not call.write_now(b"%d" % int(message)))

    async with peers("own", "own", {"Serve": both(serve)}) as ends:
        failing, other = ends.both("Serve")(), ends.both("Serve")()
        for call in (failing, other):
            await call.write(b"1")
            assert await call.read() == b"1"
        await failing.write(b"not a number")
        with pytest.raises(grpc.aio.AioRpcError, match="ValueError"):
            await failing.read()
        await other.write(b"2")
        assert await other.read() == b"2"


async def test_a_sender_is_told_to_wait_until_its_peer_reads():
    sent, total = [], 20_000

    async def flood(_, call):
        def send_more():
            while len(sent) < total:
                sent.append(len(sent).to_bytes(4) * 250)
                if not call.write_now(sent[-1]):
                    call.when_drained(send_more)
                    return

        send_more()
        await call.read()

    async with peers("own", "own", {"Flood": both(flood)}) as ends:
        call = ends.both("Flood")()
        received = [await call.read()]
        assert len(sent) < total
        await call.read_each(lambda message: received.append(message) or len(received) == total)
    assert received == sent
