"""The same calls between grpcio and the SDK's own transport, in all four pairs."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest

from tests.conformance import grpc_peers
from tests.conformance.grpc_peers import MESSAGE_BYTES_MAX, Peers, peers
from tests.waiting import until

S = grpc.StatusCode
Context = grpc.aio.ServicerContext


class Service:
    """Handlers of every kind, and what they noticed."""

    def __init__(self) -> None:
        self.metadata: tuple[tuple[str, str | bytes], ...] = ()
        self.remaining_s: float | None = None
        self.peer = ""
        self.cancelled = 0
        self.ended = 0
        self.received = 0

    def gave_up(self, both_ends: Peers) -> bool:
        """True if a handler noticed that its client is gone. In grpcio it may take that for the end
        of the requests."""
        return self.cancelled == 1 or (both_ends.server_kind == "grpcio" and self.ended == 1)

    def handlers(self) -> dict[str, object]:
        unary, answers = grpc.unary_unary_rpc_method_handler, grpc.unary_stream_rpc_method_handler
        requests, both = grpc.stream_unary_rpc_method_handler, grpc.stream_stream_rpc_method_handler
        return {
            "Echo": unary(self.echo),
            "Fail": unary(self.fail),
            "Raise": unary(self.raise_error),
            "SetCode": unary(self.set_code),
            "Metadata": unary(self.with_metadata),
            "Wait": unary(self.wait),
            "Count": answers(self.count),
            "CountByWriting": answers(self.count_by_writing),
            "CountAndFail": answers(self.count_and_fail),
            "Sum": requests(self.sum_up),
            "Mirror": both(self.mirror),
            "MirrorByWriting": both(self.mirror_by_writing),
            "EndEarly": both(self.end_early),
            "Slow": both(self.slow),
        }

    async def echo(self, request: bytes, context: Context) -> bytes:
        self.peer = context.peer()
        return request

    async def fail(self, request: bytes, context: Context) -> bytes:
        await context.abort(S.NOT_FOUND, "nichts da: 100 % \n¡no!", (("why-bin", b"\x00\xff"),))
        raise AssertionError("abort returns")

    async def raise_error(self, request: bytes, context: Context) -> bytes:
        raise ValueError("broken")

    async def set_code(self, request: bytes, context: Context) -> bytes:
        context.set_code(S.RESOURCE_EXHAUSTED)
        context.set_details("enough")
        return b"dropped"

    async def with_metadata(self, request: bytes, context: Context) -> bytes:
        self.metadata = tuple(context.invocation_metadata())
        self.remaining_s = context.time_remaining()
        await context.send_initial_metadata((("begin", "1"),))
        context.set_trailing_metadata((("end", "2"), ("end", "3"), ("end-bin", b"\x01\x02")))
        return b""

    async def wait(self, request: bytes, context: Context) -> bytes:
        try:
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        return b""

    async def count(self, request: bytes, context: Context) -> AsyncIterator[bytes]:
        for number in range(int(request)):
            yield str(number).encode()

    async def count_by_writing(self, request: bytes, context: Context) -> None:
        for number in range(int(request)):
            await context.write(str(number).encode())

    async def count_and_fail(self, request: bytes, context: Context) -> AsyncIterator[bytes]:
        for number in range(int(request)):
            yield str(number).encode()
        await context.abort(S.DATA_LOSS, "no more")

    async def sum_up(self, requests: AsyncIterator[bytes], context: Context) -> bytes:
        total = 0
        async for request in requests:
            total += len(request)
        return str(total).encode()

    async def mirror(self, requests: AsyncIterator[bytes], _: Context) -> AsyncIterator[bytes]:
        async for request in requests:
            yield request

    async def mirror_by_writing(self, requests: object, context: Context) -> None:
        try:
            while (request := await context.read()) is not grpc.aio.EOF:
                await context.write(request)
            self.ended += 1
        except asyncio.CancelledError:
            self.cancelled += 1
            raise

    async def end_early(self, requests: object, context: Context) -> None:
        await context.read()
        await context.write(b"enough")

    async def slow(self, requests: object, context: Context) -> None:
        while await context.read() is not grpc.aio.EOF:
            self.received += 1
            await asyncio.sleep(0.001)
        await context.write(str(self.received).encode())


@pytest.fixture
def service() -> Service:
    return Service()


ENDS = ["grpcio-grpcio", "own-grpcio", "grpcio-own", "own-own"]


@pytest.fixture(params=ENDS)
async def both_ends(request: pytest.FixtureRequest, service: Service) -> AsyncIterator[Peers]:
    """Named by server and client."""
    server, client = request.param.split("-")
    async with peers(server, client, service.handlers()) as running:
        yield running


async def test_the_four_kinds_of_calls(both_ends: Peers) -> None:
    assert await both_ends.unary("Echo")(b"hello") == b"hello"
    assert await both_ends.unary("Echo")(b"") == b""
    for method in ("Count", "CountByWriting"):
        assert [one async for one in both_ends.answers(method)(b"3")] == [b"0", b"1", b"2"]
        assert [one async for one in both_ends.answers(method)(b"0")] == []
    assert await both_ends.requests("Sum")(iter([b"ab", b"", b"cde"])) == b"5"
    assert await both_ends.requests("Sum")(iter([])) == b"0"
    assert [one async for one in both_ends.both("Mirror")(iter([b"1", b"2"]))] == [b"1", b"2"]


async def test_an_open_stream_both_ways(both_ends: Peers, service: Service) -> None:
    call = both_ends.both("MirrorByWriting")()
    for number in range(300):
        message = bytes([number % 256]) * (number * 7)
        await call.write(message)
        assert await call.read() == message
    await call.done_writing()
    await call.done_writing()
    assert await call.read() is grpc.aio.EOF
    assert await call.code() is S.OK
    assert call.done()
    with pytest.raises(asyncio.InvalidStateError):
        await call.write(b"late")
    await until(lambda: service.ended == 1)


async def test_large_messages_and_many_at_once(both_ends: Peers) -> None:
    largest = bytes(range(256)) * (MESSAGE_BYTES_MAX // 256)
    assert await both_ends.unary("Echo")(largest) == largest
    answers = await asyncio.gather(
        *(both_ends.unary("Echo")(bytes([number]) * 100_000) for number in range(100))
    )
    assert answers == [bytes([number]) * 100_000 for number in range(100)]


async def test_compressed_requests_are_read(both_ends: Peers) -> None:
    """Our client sends them as they are: records are compressed already."""
    for compression in (grpc.Compression.Gzip, grpc.Compression.Deflate):
        requests = [b"1" * 10_000, b"", b"2" * 50_000]
        call = both_ends.both("Mirror")(iter(requests), compression=compression)
        assert [one async for one in call] == requests


async def test_a_message_above_the_limit_ends_its_call_alone(both_ends: Peers) -> None:
    other = both_ends.both("MirrorByWriting")()
    await other.write(b"1")
    assert await other.read() == b"1"
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await both_ends.unary("Echo")(bytes(MESSAGE_BYTES_MAX + 1))
    assert caught.value.code() is S.RESOURCE_EXHAUSTED
    assert "larger than max" in caught.value.details()
    await other.write(b"2")
    assert await other.read() == b"2"
    other.cancel()


async def test_errors_reach_the_client(both_ends: Peers) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await both_ends.unary("Fail")(b"")
    assert caught.value.code() is S.NOT_FOUND
    assert caught.value.details() == "nichts da: 100 % \n¡no!"
    assert tuple(caught.value.trailing_metadata()) == (("why-bin", b"\x00\xff"),)
    for method, code, details in (
        ("Raise", S.UNKNOWN, "Unexpected <class 'ValueError'>: broken"),
        ("SetCode", S.RESOURCE_EXHAUSTED, "enough"),
        ("Nothing", S.UNIMPLEMENTED, "Method not found!"),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await both_ends.unary(method)(b"")
        assert (caught.value.code(), caught.value.details()) == (code, details)


async def test_answers_before_an_error_are_read(both_ends: Peers) -> None:
    call = both_ends.answers("CountAndFail")(b"2")
    assert [await call.read(), await call.read()] == [b"0", b"1"]
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call.read()
    assert caught.value.code() is S.DATA_LOSS


async def test_metadata_goes_both_ways(both_ends: Peers, service: Service) -> None:
    sent = (("plain", "a b, c"), ("data-bin", bytes(range(256))), ("plain", "again"))
    call = both_ends.unary("Metadata")(b"", metadata=sent, timeout=30)
    await call
    received = [one for one in service.metadata if one[0] in ("plain", "data-bin")]
    assert sorted(received, key=str) == sorted(sent, key=str)
    assert service.remaining_s is not None
    assert 20 < service.remaining_s < 31
    assert ("begin", "1") in tuple(await call.initial_metadata())
    trailing = tuple(await call.trailing_metadata())
    assert trailing == (("end", "2"), ("end", "3"), ("end-bin", b"\x01\x02"))


async def test_the_server_knows_its_peer(both_ends: Peers, service: Service) -> None:
    await both_ends.unary("Echo")(b"")
    assert service.peer.startswith("ipv4:127.0.0.1:")


async def test_a_deadline_ends_both_sides(both_ends: Peers, service: Service) -> None:
    await both_ends.unary("Echo")(b"")  # connected, so that the handler begins in time
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await both_ends.unary("Wait")(b"", timeout=1)
    assert caught.value.code() is S.DEADLINE_EXCEEDED
    await until(lambda: service.cancelled == 1)


async def test_cancelling_a_call_cancels_its_handler(both_ends: Peers, service: Service) -> None:
    call = both_ends.both("MirrorByWriting")()
    await call.write(b"1")
    assert await call.read() == b"1"
    assert call.cancel()
    assert not call.cancel()
    assert call.cancelled()
    assert await call.code() is S.CANCELLED
    with pytest.raises(asyncio.CancelledError):
        await call.read()
    await until(lambda: service.gave_up(both_ends))


async def test_a_read_that_is_cancelled_cancels_its_call(
    both_ends: Peers, service: Service
) -> None:
    call = both_ends.both("MirrorByWriting")()
    await call.write(b"1")
    await call.read()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.05):
            await call.read()
    assert call.cancelled()
    await until(lambda: service.gave_up(both_ends))


async def test_a_handler_may_end_before_the_client(both_ends: Peers) -> None:
    call = both_ends.both("EndEarly")()
    await call.write(b"1")
    assert await call.read() == b"enough"
    assert await call.read() is grpc.aio.EOF
    assert await call.code() is S.OK


@pytest.mark.parametrize("ends", ENDS)
async def test_a_slow_reader_holds_the_writer_back(
    ends: str, service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    # grpcio grows its window with the round-trip time that it measures, so a busy machine would
    # let the writer get arbitrarily far ahead.
    monkeypatch.setattr(grpc_peers, "OPTIONS", (*grpc_peers.OPTIONS, ("grpc.http2.bdp_probe", 0)))
    async with peers(*ends.split("-"), service.handlers()) as running:
        call = running.both("Slow")()
        ahead = 0
        for number in range(300):
            await call.write(bytes(200_000))
            ahead = max(ahead, number + 1 - service.received)
        assert ahead < 150, "the writer is not held back"
        await call.done_writing()
        assert await call.read() == b"300"


async def test_a_stopped_server_lets_calls_finish(both_ends: Peers, service: Service) -> None:
    call = both_ends.both("MirrorByWriting")()
    await call.write(b"1")
    await call.read()
    stopping = asyncio.create_task(both_ends.server.stop(10))
    await asyncio.sleep(0.05)
    await call.write(b"2")
    assert await call.read() == b"2"
    await call.done_writing()
    assert await call.read() is grpc.aio.EOF
    await asyncio.wait_for(stopping, 5)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await both_ends.unary("Echo")(b"", timeout=5)
    assert caught.value.code() is S.UNAVAILABLE


@pytest.mark.parametrize("client", ["grpcio", "own"])
async def test_a_stop_under_load_fails_few_calls(service: Service, client: str) -> None:
    """Calls that are on their way when the server stops are still served."""
    async with peers("own", client, service.handlers()) as running:
        outcomes: list[str] = []

        async def call_on() -> None:
            while True:
                try:
                    await running.unary("Echo")(b"1")
                    outcomes.append("")
                except grpc.aio.AioRpcError as error:
                    outcomes.append(error.details() or "")
                    return

        calling = [asyncio.create_task(call_on()) for _ in range(20)]
        await until(lambda: len(outcomes) > 200)
        await running.server.stop(10)
        await asyncio.wait_for(asyncio.gather(*calling), 10)
    # Each caller ends with one failure: nobody listens any more.
    failures = [one for one in outcomes if one]
    assert len(failures) == 20
    assert not [one for one in failures if "connect" not in one.lower()], failures


async def test_calls_beyond_the_grace_of_a_stop_are_ended(
    both_ends: Peers, service: Service
) -> None:
    call = both_ends.unary("Wait")(b"")
    await asyncio.sleep(0.1)
    await asyncio.wait_for(both_ends.server.stop(0.1), 5)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    assert caught.value.code() in (S.UNAVAILABLE, S.CANCELLED)
    await until(lambda: service.cancelled == 1)


async def test_nobody_listens(both_ends: Peers) -> None:
    await both_ends.server.stop(None)
    for _ in range(3):  # at first the channel does not know it yet
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await both_ends.unary("Echo")(b"", timeout=10)
        assert caught.value.code() is S.UNAVAILABLE
        call = both_ends.both("Mirror")(timeout=10)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call.write(b"")
        assert caught.value.code() is S.UNAVAILABLE
