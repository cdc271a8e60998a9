"""Threads that share a producer, and its event loop, in every order of their steps."""

from collections import Counter
from collections.abc import Callable
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from millstream._producer import accumulator, batch, intake, partition_queue, record_input, sender
from millstream._producer.batch import Batch
from tests.fakes.produce_world import ProduceWorld
from tests.fakes.thread_schedule import ThreadSchedule

_FILES = {
    one.__file__ for one in (accumulator, batch, intake, partition_queue, record_input, sender)
}


class _Run:
    """Some threads append, another one sends."""

    def __init__(self, seed: int) -> None:
        self._random = Random(seed)
        self.world = ProduceWorld(
            buffer_memory=1 << 20, batch_size=self._random.choice((60, 200, 2_000)), linger_ms=0
        )
        self.schedule = ThreadSchedule(self._random, _FILES)
        self.places: dict[bytes, tuple[Batch, int]] = {}
        self.sent: dict[str, list[bytes]] = {}

    def appender(self, name: str) -> Callable[[], None]:
        def append() -> None:
            for number in range(4):
                value = f"{name}{number}".encode()
                many = [value + b"-%d" % part for part in range(3)]
                if self._random.random() < 0.25:
                    self._append_many(many, self._random.choice((None, [b"k"] * 3)))
                    self.sent.setdefault(name, []).extend(many)
                else:
                    place = self.world.accumulator.intake.append("t", value, b"k")
                    assert place is not None
                    self.places[value] = place
                    self.sent.setdefault(name, []).append(value)

        return append

    def _append_many(self, values: list[bytes], keys: list[bytes] | None) -> None:
        def add_run(to: Batch, index: int, positions: Any) -> None:
            for step, position in enumerate(positions):
                self.places[values[position]] = to, index + step

        done = 0
        while done < len(values):
            done += self.world.accumulator.intake.append_many(
                "t", values, keys, None, done, add_run
            )

    def send(self) -> None:
        for _ in range(3):
            for each in self.world.collect():
                self.world.answer(each)
            self.world.clock.now_ms += 1


@pytest.mark.parametrize("seed", range(60))
def test_no_record_is_lost_doubled_or_moved(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    run = _Run(seed)
    # How soon a thread uses another intake because the first one is taken.
    monkeypatch.setattr(intake, "_TURN_MS", seed % 3)
    monkeypatch.setattr(intake, "time", SimpleNamespace(sleep=lambda _: run.schedule.switch()))
    run.schedule.run({"a": run.appender("a"), "b": run.appender("b"), "loop": run.send})
    assert not run.schedule.errors
    run.world.sender.flushing += 1
    while sent := run.world.collect():
        for each in sent:
            run.world.answer(each)
    log = [record.value for record in run.world.logs[0].records]
    assert Counter(log) == Counter(list(run.places))
    for value, (of, index) in run.places.items():
        offset = of.result_of(index).offset
        assert offset is not None
        assert log[offset] == value
    for values in run.sent.values():
        assert [value for value in log if value in values] == values
    run.world.sender.collect(run.world.clock.now_ms)
    assert run.world.accumulator.buffered == 0
