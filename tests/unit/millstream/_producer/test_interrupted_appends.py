"""An append that is interrupted at any bytecode: by a function that sends and flushes, as signal
handlers and finalizers do, or by an exception."""

import sys
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from types import FrameType
from typing import Any

import pytest

from millstream._errors import ClientClosedError
from millstream._producer import accumulator, batch, intake, partition_queue, record_input
from millstream._producer.batch import Batch
from millstream._producer.callbacks import DueCallbacks
from tests.fakes.produce_world import ProduceWorld

pytestmark = pytest.mark.slow

_FILES = {module.__file__ for module in (accumulator, batch, intake, partition_queue, record_input)}


def _with_own_exception_state(test):
    """An exception between two bytecodes of an ``except`` block can leave ``sys.exception()`` set
    for the rest of the thread. A generator has its own copy of that state."""

    @wraps(test)
    def run(**arguments):
        list(test(**arguments) for _ in range(1))  # noqa: C400
        assert sys.exception() is None

    return run


class _Interrupts:
    """Calls a function before the given bytecode of the traced files is run."""

    def __init__(self, at: int, function: Callable[[], None]) -> None:
        self._left = at
        self._function = function
        self.happened = False

    def __enter__(self) -> "_Interrupts":
        sys.settrace(self._trace)
        return self

    def __exit__(self, *_: object) -> None:
        sys.settrace(None)

    def _trace(self, frame: FrameType, *_: Any) -> Any:
        # Python drops what a finalizer raises.
        if frame.f_code.co_filename not in _FILES or frame.f_code.co_name == "__del__":
            return None
        if self.happened:
            return None
        # In this order, or Python does not report the bytecodes.
        frame.f_trace = self._step
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        return frame.f_trace

    def _step(self, frame: FrameType, event: str, _: Any) -> Any:
        if event == "opcode":
            self._left -= 1
            if self._left == -1:
                self.happened = True
                self._function()
        return frame.f_trace


class _Application:
    """Appends records of every kind, and knows where each was said to be."""

    def __init__(self) -> None:
        self.world = ProduceWorld(partitions=2, batch_size=200, buffer_memory=1 << 20)
        self.world.sender.on_done = self._done
        self.places: dict[bytes, tuple[Batch, int]] = {}
        self.called: Counter[bytes] = Counter()

    def _done(self, batch: Batch) -> None:
        if batch.callbacks:
            DueCallbacks(batch).run()
        self.world.accumulator.release(batch)

    def append(self, value: bytes, **more: Any) -> None:
        def called(error: object, metadata: object) -> None:
            self.called[value] += 1

        place = self.world.accumulator.intake.append("t", value, on_delivery=called, **more)
        assert place is not None
        self.places[value] = place

    def append_many(self, values: list[bytes], keys: list[bytes] | None) -> None:
        def add_run(batch: Batch, index: int, positions: Any) -> None:
            for step, position in enumerate(positions):
                self.places[values[position]] = batch, index + step

        done = 0
        while done < len(values):
            done += self.world.accumulator.intake.append_many(
                "t", values, keys, None, done, add_run
            )

    def work(self) -> None:
        """What is interrupted."""
        self.append(b"keyed", key=b"k")
        self.append(b"headers", key=b"k", headers={"a": b"1"}, timestamp_ms=5)
        self.append(b"x" * 150, key=b"k")
        self.append(b"plain")
        self.append_many([b"many%d" % n for n in range(30)], None)
        self.append_many([b"own%d" % n for n in range(8)], [b"%d" % (n % 3) for n in range(8)])

    def deliver(self) -> None:
        """Let everything be sent and acknowledged, as during a flush."""
        self.world.sender.flushing += 1
        while sent := self.world.collect():
            for each in sent:
                self.world.answer(each)
        self.world.sender.flushing -= 1

    def judge(self, unsure: set[bytes]) -> None:
        """Every record is in the log once, where its receipt says, with its own callback."""
        self.deliver()
        logs = [self.world.logs[partition].records for partition in range(2)]
        stored = Counter(record.value for log in logs for record in log)
        assert max(stored.values()) == 1
        assert set(self.places) <= set(stored) <= set(self.places) | unsure
        for value, (batch_, index) in self.places.items():
            metadata = batch_.result_of(index)
            assert metadata.offset is not None
            record = logs[metadata.partition][metadata.offset]
            assert record.value == value
            assert (record.key == b"k") == (value in (b"keyed", b"headers", b"x" * 150))
            assert bool(record.headers) == (value == b"headers")
            assert self.called[value] == (not value.startswith((b"many", b"own")))
        for log in logs:
            in_order = [r.value for r in log if r.value in self.places and b"hand" not in r.value]
            assert in_order == [value for value in self.places if value in in_order]
        assert self.world.accumulator.buffered == 0


def _every_bytecode(run: Callable[[int], bool]) -> None:
    """Interrupt at each bytecode once, in steps where they repeat themselves."""
    at = 0
    while run(at):
        at += 1 if at < 1_500 else 7
    assert at > 1_500


@pytest.mark.sampled
@pytest.mark.parametrize("flush", [False, True])
@_with_own_exception_state
def test_a_function_that_sends_in_the_middle_of_an_append_harms_nothing(flush: bool) -> None:
    def run(at: int) -> bool:
        application = _Application()

        def handler() -> None:
            application.append(b"handler", key=b"h")
            if flush:
                application.deliver()
            application.append(b"handler again")

        with _Interrupts(at, handler) as interrupts:
            application.work()
        application.append(b"later", key=b"h")
        application.judge(set())
        return interrupts.happened

    _every_bytecode(run)


@_with_own_exception_state
def test_a_producer_that_is_closed_in_the_middle_of_an_append_leaves_nothing_open() -> None:
    def run(at: int) -> bool:
        world = ProduceWorld()
        places = []

        def close() -> None:
            world.accumulator.refuse(lambda: ClientClosedError("closed"))
            world.sender.flushing += 1
            for sent in world.collect():
                world.answer(sent)
            world.accumulator.ended = True
            world.sender.abandon_all(wanted=True)

        with _Interrupts(at, close) as interrupts, suppress(ClientClosedError):
            places.append(world.accumulator.intake.append("t", b"v", partition=0))
        for place in places if interrupts.happened else ():
            assert place is not None
            assert place[0].done
        return interrupts.happened

    at = 0
    while run(at):
        at += 1
    assert at > 300


@_with_own_exception_state
def test_an_append_that_races_with_a_close_either_raises_or_reports_its_result() -> None:
    def run(at: int) -> bool:
        world = ProduceWorld()
        results, places = [], []
        world.sender.on_done = lambda batch: DueCallbacks(batch).run()

        def close() -> None:
            world.accumulator.refuse(lambda: ClientClosedError("closed"))
            world.accumulator.ended = True
            world.sender.abandon_all(wanted=True)
            world.sender.fail_unanswered()

        def wake() -> None:
            if world.accumulator.ended:
                world.sender.flushing += 1
                assert not world.collect()

        def on_delivery(error: object, _: object) -> None:
            results.append(error)

        world.accumulator.on_ready = wake
        append = world.accumulator.intake.append
        with _Interrupts(at, close) as interrupts, suppress(ClientClosedError):
            places.append(append("t", b"v", partition=0, on_delivery=on_delivery))
        if interrupts.happened:
            assert len(results) == len(places)
            assert not world.sender.pending()
        return interrupts.happened

    at = 0
    while run(at):
        at += 1
    assert at > 300


def test_a_record_that_arrives_while_its_queue_fails_stays_pending(monkeypatch) -> None:
    world = ProduceWorld()
    failed, _ = world.send(b"first")
    [queue] = world.accumulator.active
    close_drafts, places = world.accumulator.close_drafts, []

    def close_and_append(*arguments) -> None:
        close_drafts(*arguments)
        places.append(world.send(b"second"))

    with monkeypatch.context() as patch:
        patch.setattr(world.accumulator, "close_drafts", close_and_append)
        world.sender.fail_queue(queue, ClientClosedError("failed"))
    assert failed.error_of(0) is not None
    assert world.sender.pending() == [places[0][0]]


@_with_own_exception_state
def test_an_exception_in_the_middle_of_an_append_costs_at_most_that_record() -> None:
    def run(at: int) -> bool:
        application = _Application()

        def ctrl_c() -> None:
            raise KeyboardInterrupt

        with _Interrupts(at, ctrl_c) as interrupts:
            try:
                application.work()
            except KeyboardInterrupt:
                pass
        before = set(application.places)
        application.append(b"later", key=b"h")
        application.append(b"last")
        unsure = {b"keyed", b"headers", b"x" * 150, b"plain"}
        unsure |= {b"many%d" % n for n in range(30)} | {b"own%d" % n for n in range(8)}
        application.judge(unsure - before)
        return interrupts.happened

    _every_bytecode(run)
