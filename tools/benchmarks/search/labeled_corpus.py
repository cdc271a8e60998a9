"""The interface of a corpus of lines with labels, and the searches that suit any such corpus."""

import heapq
from collections import Counter
from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import Protocol

from tools.benchmarks.search.entries import NS_PER_MS, Entry
from tools.benchmarks.search.lines import BUCKET_MS
from tools.benchmarks.search.questions import HISTOGRAM, NEWEST, Question
from tools.benchmarks.search.results import HistogramTotals, LevelHistogram, NewestTimes

_NEWEST_LINES = 100
#: The resource attribute that OpenTelemetry's Collector adds in place of each Loki label.
OTLP_NAMES = {
    "app": "service.name",
    "cluster": "k8s.cluster.name",
    "namespace": "k8s.namespace.name",
    "container": "k8s.container.name",
    "pod": "k8s.pod.name",
    "node_name": "k8s.node.name",
}


class Sender(StrEnum):
    """The way in which lines reach Millstream."""

    LOKI = "loki"
    OTLP = "otlp"
    SHIP = "ship"

    def label(self, loki_name: str) -> str:
        """Return the name under which a label is stored."""
        return OTLP_NAMES[loki_name] if self is Sender.OTLP else loki_name


class EntryTotals:
    """The sizes and times of the entries so far."""

    def __init__(self) -> None:
        self.line_count = 0
        #: The size as a plain file.
        self.size_bytes = 0
        self._bucket_counts: Counter[int] = Counter()
        self._newest_ms: list[int] = []

    def add(self, entries: Sequence[Entry]) -> None:
        """Count more entries."""
        times_ms = [entry.time_ns // NS_PER_MS for entry in entries]
        self.line_count += len(entries)
        self.size_bytes += sum(len(entry.text.encode()) + 1 for entry in entries)
        self._bucket_counts.update(time_ms - time_ms % BUCKET_MS for time_ms in times_ms)
        self._newest_ms = heapq.nlargest(_NEWEST_LINES, self._newest_ms + times_ms)

    def questions(self, sender: Sender) -> dict[str, Question]:
        """Return the searches that fill the console's first screen, by name."""
        # `ship` takes the time from the line, and some formats have only whole seconds.
        precision_ms = 1000 if sender is Sender.SHIP else 1
        newest = sorted(time_ms // precision_ms for time_ms in self._newest_ms)
        histogram = HistogramTotals(LevelHistogram(BUCKET_MS))
        return {
            HISTOGRAM: Question("", "*", histogram, self._bucket_counts),
            NEWEST: Question("", "*", NewestTimes(_NEWEST_LINES, precision_ms), newest),
        }


class LabeledCorpus(Protocol):
    """The lines of some pods. The totals and the questions are valid after an iteration."""

    #: The time that the entries span.
    period_ns: range
    totals: EntryTotals

    def __iter__(self) -> Iterator[Entry]:
        """Yield the entries in the order in which they were written."""

    def questions(self, sender: Sender, turn: int) -> dict[str, Question]:
        """Return the searches by name. Turns may search for different IDs."""

    def unsealed_questions(self, sender: Sender) -> dict[str, Question]:
        """Return the searches that are also run on unsealed lines, by name."""
