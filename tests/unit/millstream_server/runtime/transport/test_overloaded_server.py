"""A gRPC server whose clients send more requests than it can handle."""

import asyncio
import gc
from types import SimpleNamespace

import grpc
import pytest

from millstream.transport import Channel
from millstream.transport.frames import DATA, END_HEADERS, HEADERS, frame
from millstream.transport.messages import prefix
from millstream_server.runtime.transport.forwarding import CLIENT
from millstream_server.runtime.transport.server import Server
from millstream_server.runtime.transport.server_call import Priority
from tests.fakes.raw_http2 import REQUEST, RawClient
from tests.fakes.time_budget import ManualBudget
from tests.waiting import until


class StoppableBudget(ManualBudget):
    """Runs no round between ``hold`` and ``release``."""

    held = False

    def hold(self):
        self.held = True
        self.fall_behind()

    def release(self):
        self.held = False
        asyncio.get_running_loop().call_soon(self._run_round)

    def _run_round(self):
        if not self.held:
            super()._run_round()


@pytest.fixture
async def served():
    state = SimpleNamespace(budget=StoppableBudget(), requests=[], may_read=asyncio.Event())

    async def note(request, context):
        state.requests.append(request)
        state.budget.spend(1)
        return request

    async def read_later(requests, context):
        await state.may_read.wait()
        async for request in requests:
            state.requests.append(len(request))

    def priority_of(call):
        if CLIENT in dict(call.invocation_metadata()):
            return Priority.FORWARDED
        return Priority.UNLIMITED if call.method.endswith("Heartbeat") else Priority.ORDINARY

    server = state.server = Server(budget=state.budget, priority_of=priority_of)
    unary = grpc.unary_unary_rpc_method_handler(note)
    stream = grpc.stream_stream_rpc_method_handler(read_later)
    server.add_registered_method_handlers(
        "test.Service",
        {
            "Note": unary,
            "Heartbeat": unary,
            "Mirror": stream,
        },
    )
    state.port = server.add_insecure_port("127.0.0.1:0")
    state.channel = lambda: Channel(f"127.0.0.1:{state.port}")
    await server.start()
    yield state
    if state.budget.held:
        state.budget.release()
    await server.stop(None)


async def test_a_node_is_served_while_clients_wait(served):
    async with served.channel() as node, served.channel() as client:
        heartbeat = node.unary_unary("/test.Service/Heartbeat")
        await heartbeat(b"first")
        served.budget.hold()
        waiting = client.unary_unary("/test.Service/Note")(b"client")
        await until(lambda: served.budget.waiting_clients)
        await heartbeat(b"second")
        served.budget.release()
        await waiting
    assert served.requests == [b"first", b"second", b"client"]


async def test_the_calls_of_a_connection_begin_in_their_order(served):
    sent = [b"%d" % number for number in range(300)]
    async with served.channel() as client:
        note = client.unary_unary("/test.Service/Note")
        assert await asyncio.gather(*map(note, sent)) == sent
    assert served.requests == sent
    assert served.budget.overloaded_s


async def test_a_call_that_waited_for_most_of_its_timeout_is_not_begun(served):
    # The raw client does not enforce the timeout itself, so a slow machine cannot fail the test.
    short = REQUEST + b"\x00\x0cgrpc-timeout\x04500m"
    async with RawClient(served.port) as client:
        served.budget.hold()
        client.greet()
        client.writer.write(frame(HEADERS, END_HEADERS, 1, short))
        await until(lambda: served.budget.waiting_clients)
        await asyncio.sleep(0.4)
        stop = served.budget.keep_busy()
        served.budget.release()
        received = b""
        while b"grpc-status" not in received:
            received += await client.reader.read(1_000)
        stop()
    assert b"the server is overloaded" in received


async def test_unread_messages_stay_in_the_socket_until_the_handlers_read(served):
    message = prefix(995) + bytes(995)
    clients = [RawClient(served.port) for _ in range(12)]
    for client in clients:
        await client.__aenter__()
        client.greet()
        client.writer.write(frame(HEADERS, END_HEADERS, 1, REQUEST))
        client.writer.write(frame(DATA, 0, 1, message) * 1_000)
    connections = served.server._connections
    await until(
        lambda: sum(
            hasattr(connection, "_read_scheduler") and connection._read_scheduler.paused
            for connection in connections
        )
    )
    assert served.server._held.bytes < 8_000_000
    served.may_read.set()
    await until(lambda: len(served.requests) == 12_000)
    for client in clients:
        await client.__aexit__()


async def test_finished_calls_leave_no_work_for_the_garbage_collector(served):
    async with served.channel() as client:
        note = client.unary_unary("/test.Service/Note")
        await note(b"")
        gc.collect()
        gc.disable()
        try:
            for _ in range(200):
                await note(b"", timeout=600)
            assert gc.collect() < 200
        finally:
            gc.enable()


async def test_a_forwarded_call_of_a_light_client_overtakes_those_of_a_busy_one(served):
    async with served.channel() as node:
        note = node.unary_unary("/test.Service/Note")
        await note(b"first", metadata=((CLIENT, "busy"),))
        served.budget.hold()
        calls = [
            note(name.encode(), metadata=((CLIENT, name),)) for name in ["busy"] * 50 + ["light"]
        ]
        await until(lambda: served.budget.waiting_clients == 2)
        served.budget.release()
        await asyncio.gather(*calls)
    assert served.requests.index(b"light") < 5


async def test_the_age_of_a_node_connection_does_not_count_against_its_calls(served):
    async with served.channel() as node:
        note, metadata = node.unary_unary("/test.Service/Note"), ((CLIENT, "client"),)
        await note(b"first", metadata=metadata)
        [connection] = served.server._connections
        connection._read_scheduler.sent_s -= 3_600
        stop = served.budget.keep_busy()
        assert await note(b"later", metadata=metadata, timeout=600) == b"later"
        stop()
