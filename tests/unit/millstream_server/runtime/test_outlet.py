"""Sending the messages of a stream from callbacks."""

import asyncio
from collections.abc import Callable

import pytest

from millstream_server.runtime.rpc.outlet import Outlet
from millstream_server.runtime.system.soon import Soon
from millstream_server.runtime.transport.time_budget import Share
from tests.fakes.time_budget import ManualBudget
from tests.waiting import until


class Sender:
    """An outlet with both of its ends. Each message holds all items that were ready."""

    def __init__(self, share: Share | None = None) -> None:
        self.ready: list[int] = []
        self.sent: list[list[int]] = []
        self.error: Exception | None = None
        self.accepts_more = True
        self.on_drained: list[Callable[[], None]] = []
        self.outlet = Outlet(self, Soon(), self._next_message, share)

    def add(self, item: int) -> None:
        self.ready.append(item)
        self.outlet.wake()

    def _next_message(self) -> list[int] | None:
        if self.error is not None:
            raise self.error
        message, self.ready = self.ready, []
        return message or None

    def write_now(self, message: list[int]) -> bool:
        self.sent.append(message)
        return self.accepts_more

    def when_drained(self, callback: Callable[[], None]) -> None:
        self.on_drained.append(callback)


async def test_everything_that_becomes_ready_in_one_iteration_shares_a_message() -> None:
    sender = Sender()
    async with sender.outlet.open():
        for item in (1, 2, 3):
            sender.add(item)
        assert sender.sent == []
        await asyncio.sleep(0)
        sender.outlet.wake()
        await asyncio.sleep(0)
    assert sender.sent == [[1, 2, 3]]


async def test_an_outlet_sends_only_while_it_is_open_and_misses_no_earlier_wake() -> None:
    sender = Sender()
    sender.add(1)
    await asyncio.sleep(0)
    assert sender.sent == []
    async with sender.outlet.open():
        await sender.outlet.until(lambda: not sender.ready)
        sender.add(2)
    await asyncio.sleep(0)
    assert sender.sent == [[1]]


async def test_an_outlet_builds_no_message_until_a_slow_peer_accepts_more() -> None:
    sender = Sender()
    sender.accepts_more = False
    async with sender.outlet.open():
        for item in (1, 2, 3):
            sender.add(item)
            await asyncio.sleep(0)
        assert sender.sent == [[1]]
        (drained,) = sender.on_drained
        asyncio.get_running_loop().call_soon(drained)
        await sender.outlet.until(lambda: not sender.ready)
    assert sender.sent == [[1], [2, 3]]


async def test_the_messages_for_a_client_wait_for_its_share_of_the_time_budget() -> None:
    share = ManualBudget().new_share()
    sender = Sender(share)
    async with sender.outlet.open():
        sender.add(1)
        share.queue(lambda: sender.sent.append("earlier work"))
        await sender.outlet.until(lambda: not sender.ready)
        sender.add(2)
        await until(lambda: not sender.ready)
    assert sender.sent == ["earlier work", [1], [2]]


@pytest.mark.parametrize("error", [ValueError("a bug"), TimeoutError("not the outlet's")])
async def test_an_error_while_building_a_message_interrupts_the_body(error: Exception) -> None:
    sender = Sender()
    sender.error = error
    with pytest.raises(type(error)) as raised:
        async with sender.outlet.open():
            await asyncio.Event().wait()
    assert raised.value is error
    assert not asyncio.current_task().cancelling()


@pytest.mark.parametrize("body_waits", [True, False])
async def test_fail_stops_the_sending_and_the_first_error_is_raised(body_waits: bool) -> None:
    sender = Sender()

    async def serve() -> None:
        async with sender.outlet.open():
            sender.add(1)
            sender.outlet.fail(ValueError("first"))
            sender.outlet.fail(ValueError("second"))
            if body_waits:
                await asyncio.Event().wait()

    with pytest.raises(ValueError, match="first"):
        await serve()
    await asyncio.sleep(0)
    assert sender.sent == []


async def test_a_timeout_of_the_body_is_passed_on() -> None:
    with pytest.raises(TimeoutError):
        async with Sender().outlet.open(), asyncio.timeout(0):
            await asyncio.Event().wait()


async def test_a_cancellation_is_not_turned_into_the_error_of_the_outlet() -> None:
    sender = Sender()

    async def serve() -> None:
        async with sender.outlet.open():
            sender.add(1)
            await asyncio.Event().wait()

    task = asyncio.create_task(serve())
    await until(lambda: bool(sender.sent))
    sender.outlet.fail(ValueError())
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
