"""The push queue: which partition is pushed next, how much is sent, and what has to wait."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from millstream.record.batch import frame
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.pushing.push_queue import PushedPartition, PushQueue
from millstream_server.broker.replicas.reader import Reader
from millstream_server.broker.resources.cold_reads import ColdReads
from millstream_server.storage.model.run import BatchRun
from tests.fakes.broker_node import batch_of

FRAME = frame(batch_of(b"v" * 1000))
ENOUGH = 1 << 30


class Partition(PushedPartition):
    """A log of equal batches with one record each."""

    def __init__(self, name: str, batches: int = 100, *, cold: bool = False) -> None:
        log = SimpleNamespace(reads_from_memory=lambda _: not cold)
        replica: Any = SimpleNamespace(log=log, read_error=lambda error: error)
        super().__init__((name.encode(), 0), replica)
        self.name = name
        self.offset = 0
        self.end = batches
        self.reads = 0
        self.errors: list[ServiceError] = []

    @property
    def has_records(self) -> bool:
        return self.offset < self.end

    @property
    def read_offset(self) -> int:
        return self.offset

    def read(self, offset: int, bytes_max: int) -> BatchRun:
        self.reads += 1
        count = min(max(1, bytes_max // len(FRAME)), self.end - offset)
        return BatchRun(FRAME * count, offset, offset + count)

    def lost(self, error: ServiceError) -> None:
        self.errors.append(error)


class Broker:
    """The context of a queue. The test controls its clock and its threads."""

    def __init__(self) -> None:
        self.reads = self
        self.cold_reads = ColdReads()
        self.now_s = 100.0
        self.timers: list[tuple[float, Callable[[], None]]] = []
        self.jobs: list[tuple[Callable[[], BatchRun], Callable[..., None]]] = []

    def loop_time(self) -> float:
        return self.now_s

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> Any:
        self.timers.append((delay_s, callback))
        return SimpleNamespace(cancel=self.timers.clear)

    def submit(self, job: Callable[[], BatchRun], done: Callable[..., None]) -> None:
        self.jobs.append((job, done))

    def end_read(self, error: ServiceError | None = None) -> None:
        """Complete the oldest cold read."""
        self.now_s += 0.001
        job, done = self.jobs.pop(0)
        done(None if error else job(), error)


@pytest.fixture
def broker() -> Any:
    return Broker()


def queue_of(
    broker: Any,
    *ones: Partition,
    message_bytes: int = len(FRAME),
    credit: int = ENOUGH,
    throttled: bool = False,
) -> PushQueue[Partition]:
    queue: PushQueue[Partition] = PushQueue(
        broker, Reader(broker), message_bytes, throttled=throttled
    )
    queue.grant(credit)
    for one in ones:
        queue.offer(one)
    return queue


def message(queue: PushQueue[Partition]) -> list[tuple[str, int]]:
    """Return the partitions in the next message, with the number of batches of each."""
    taken = []
    for one, run in queue.take():
        one.offset = run.next_offset
        taken.append((one.name, len(run.data) // len(FRAME)))
    return taken


def names(queue: PushQueue[Partition], messages: int) -> str:
    return "".join(name for _ in range(messages) for name, _ in message(queue))


async def test_everybody_has_a_turn_before_anybody_has_two(broker: Any) -> None:
    queue = queue_of(broker, *[Partition(name) for name in "abc"])
    assert names(queue, 6) == "abcabc"


async def test_who_starves_comes_back_with_the_next_credit(broker: Any) -> None:
    one = Partition("a")
    queue = queue_of(broker, one, credit=len(FRAME))
    assert names(queue, 2) == "a"
    woken = []
    queue.wake = lambda: woken.append(True)
    queue.offer(one)
    assert not woken
    queue.grant(len(FRAME))
    assert woken
    assert names(queue, 2) == "a"


async def test_credit_that_nobody_waits_for_wakes_nobody(broker: Any) -> None:
    queue = queue_of(broker, Partition("a", 1))
    assert names(queue, 2) == "a"
    woken = []
    queue.wake = lambda: woken.append(True)
    queue.grant(1000)
    assert not woken


async def test_who_is_removed_has_no_turn(broker: Any) -> None:
    starved, read, ready = Partition("a"), Partition("b", cold=True), Partition("c")
    queue = queue_of(broker, read)
    assert names(queue, 1) == ""
    queue.credit.bytes_left -= ENOUGH
    queue.offer(starved)
    assert names(queue, 1) == ""
    queue.offer(ready)
    for one in (starved, read, ready):
        queue.remove(one)
        queue.offer(one)
    queue.grant(ENOUGH)
    broker.end_read()
    assert names(queue, 3) == ""


async def test_what_was_read_and_does_not_fit_goes_first_in_the_next_message(broker: Any) -> None:
    ones = [Partition(name, 1) for name in "abc"]
    queue = queue_of(broker, *ones, message_bytes=len(FRAME) * 3 // 2)
    assert [names(queue, 1) for _ in ones] == ["a", "b", "c"]
    assert [one.reads for one in ones] == [1, 1, 1]


async def test_the_first_records_are_few_because_they_are_verified(broker: Any) -> None:
    queue = queue_of(broker, Partition("a", 1000), message_bytes=200 * len(FRAME))
    (_, first), (_, second) = message(queue)
    assert first * len(FRAME) <= 32 * 1024 < second * len(FRAME)


async def test_old_records_are_read_two_at_a_time_and_go_first(broker: Any) -> None:
    queue = queue_of(broker, *[Partition(name, 1, cold=True) for name in "abc"], Partition("d"))
    assert names(queue, 1) == "d"
    assert len(broker.jobs) == 2
    broker.end_read()
    assert names(queue, 3) == "add"
    assert len(broker.jobs) == 2
    broker.end_read()
    broker.end_read()
    assert names(queue, 3) == "cbd"


async def test_a_read_of_old_records_fills_a_whole_message(broker: Any) -> None:
    queue = queue_of(
        broker, Partition("a", 3), Partition("b", cold=True), message_bytes=10 * len(FRAME)
    )
    assert message(queue) == [("a", 3)]
    broker.end_read()
    assert message(queue) == [("b", 10)]


async def test_a_partition_whose_old_records_cannot_be_read_is_lost(broker: Any) -> None:
    one = Partition("a", cold=True)
    queue = queue_of(broker, one)
    assert names(queue, 1) == ""
    error = ServiceError(Reason.OFFSET_OUT_OF_RANGE, "deleted")
    broker.end_read(error)
    assert one.errors == [error]


async def test_old_records_wait_for_new_ones_only_where_there_are_pauses(broker: Any) -> None:
    broker.cold_reads.written(ENOUGH, broker.now_s)
    for throttled, second_reads in ((False, 1), (True, 0)):
        broker.timers.clear()
        queue = queue_of(broker, Partition("a", cold=True), throttled=throttled)
        assert names(queue, 1) == ""
        broker.end_read()
        assert names(queue, 2) == "a"
        assert len(broker.jobs) == second_reads
        broker.jobs.clear()
    ((wait_s, go_on),) = broker.timers
    broker.now_s += wait_s
    go_on()
    assert names(queue, 1) == ""
    assert len(broker.jobs) == 1
