"""Progress leaves by itself only where no records tell it."""

from collections.abc import Callable
from typing import Any

import pytest

from millstream_server.broker.pushing.pending_progress import PendingProgress


class Timers:
    """Runs no timer by itself."""

    def __init__(self) -> None:
        self.running: dict[Any, Callable[[], None]] = {}
        self.delays_s: list[float] = []

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> Any:
        """A handle that can be cancelled."""
        self.delays_s.append(delay_s)
        timers = self

        class Handle:
            def cancel(self) -> None:
                timers.running.pop(self, None)

        handle = Handle()
        self.running[handle] = callback
        return handle

    def elapse(self) -> None:
        """The time of every timer is over."""
        running, self.running = self.running, {}
        for callback in running.values():
            callback()


@pytest.fixture
def timers() -> Timers:
    return Timers()


@pytest.fixture
def woken() -> list[bool]:
    return []


@pytest.fixture
def progress(timers, woken):
    return PendingProgress(timers.call_later, 5, lambda: woken.append(True))


class Partition:
    closed = False
    progress_unknown = True
    sent_watermark = sent_start = 0


def test_one_timer_serves_all_that_are_stale(progress, timers, woken):
    a, b = Partition(), Partition()
    for one in (a, b, a):
        progress.note(one)
    assert timers.delays_s == [0.005]
    assert not progress.due
    timers.elapse()
    assert progress.due
    assert woken == [True]
    assert progress.take() == [a, b]
    assert not progress.due
    assert progress.take() == []


def test_the_stream_is_not_woken_if_records_have_carried_the_offsets(progress, timers, woken):
    one = Partition()
    progress.note(one)
    one.progress_unknown = False
    timers.elapse()
    assert not woken
    one.progress_unknown = True
    progress.note(one)
    timers.elapse()
    assert woken


def test_partitions_that_are_current_or_closed_are_left_out(progress, timers):
    current, closed, stale = Partition(), Partition(), Partition()
    for one in (current, closed, stale):
        progress.note(one)
    current.progress_unknown, closed.closed = False, True
    timers.elapse()
    assert progress.take() == [stale]


def test_a_partition_that_gets_records_waits_until_they_stop(progress, timers, woken):
    one = Partition()
    progress.note(one)
    for _ in range(3):
        one.sent_watermark += 1
        timers.elapse()
    assert not woken
    timers.elapse()
    assert progress.take() == [one]


def test_closed_it_wakes_nobody(progress, timers, woken):
    progress.note(Partition())
    progress.close()
    timers.elapse()
    assert not woken
