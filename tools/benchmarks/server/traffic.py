"""Writes the lines of the fleet, or those of existing files, at any time and rate."""

from collections.abc import Iterator
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Protocol

from msgspec import Struct

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.search.entries import NS_PER_MS, Entry
from tools.benchmarks.search.file_corpus import log_files, pod_and_lines
from tools.benchmarks.search.fleet.corpus import Fleet
from tools.benchmarks.search.fleet.formats import Line
from tools.benchmarks.search.fleet.services import SERVICES
from tools.benchmarks.search.fleet.values import FleetRandom
from tools.benchmarks.search.labeled_corpus import Sender
from tools.benchmarks.search.workloads import AgentOptions

FLEET = "fleet"
_LINES_PER_REQUEST = 200


class LineSource(Protocol):
    """Programs that write log lines. They are numbered from zero."""

    #: The relative number of lines of each program.
    shares: list[float]

    def write(self, program: int, time_ms: int) -> tuple[Entry, Line]:
        """Return a program's next line. Its clock may be wrong by up to a second."""


class Traffic(Struct, frozen=True):
    """The variables that determine the content of a store."""

    corpus: str
    topics: str
    rate: int
    hours: int
    days: int

    @property
    def agents(self) -> AgentOptions:
        """How the lines are sent."""
        return AgentOptions(Sender.LOKI, _LINES_PER_REQUEST, self.topics == "service")

    def source(self, period_ms: range) -> LineSource:
        """Return the programs that run during a period. Raises BenchmarkError."""
        return _FleetSource(period_ms) if self.corpus == FLEET else _FileSource(Path(self.corpus))


def in_nanos(period_ms: range) -> range:
    """Convert a period to nanoseconds."""
    return range(period_ms.start * NS_PER_MS, period_ms.stop * NS_PER_MS)


def even_lines(source: LineSource, period_ms: range, rate: float) -> Iterator[tuple[Entry, Line]]:
    """Yield ``rate`` lines for each second of a period."""
    count = round(len(period_ms) * rate / 1000)
    programs = Random(period_ms.start).choices(range(len(source.shares)), source.shares, k=count)
    for number, program in enumerate(programs):
        yield source.write(program, period_ms.start + len(period_ms) * number // count)


class _FleetSource:
    def __init__(self, period_ms: range) -> None:
        self.shares = [service.share for service in SERVICES]
        self._start_ms = period_ms.start
        # The number of a line is its millisecond.
        self._fleet = Fleet(FleetRandom(period_ms.start), in_nanos(period_ms), len(period_ms))

    def write(self, program: int, time_ms: int) -> tuple[Entry, Line]:
        return self._fleet.write(SERVICES[program], time_ms - self._start_ms)


class _FileSource:
    """Each file is a program, which begins again after its last line."""

    def __init__(self, path: Path) -> None:
        files = (pod_and_lines(each, number) for number, each in enumerate(log_files(path)))
        texts_by_pod = {pod: texts for pod, texts in files if texts}
        if not texts_by_pod:
            raise BenchmarkError(f"CORPUS: {path} has no .log files with lines")
        self.shares = [float(len(texts)) for texts in texts_by_pod.values()]
        self._programs = [(pod, cycle(texts)) for pod, texts in texts_by_pod.items()]

    def write(self, program: int, time_ms: int) -> tuple[Entry, Line]:
        pod, texts = self._programs[program]
        text = next(texts)
        return Entry(time_ms * NS_PER_MS, pod, text), Line(text)
