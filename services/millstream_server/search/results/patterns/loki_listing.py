"""Turns the signatures of one search into the patterns of Loki's route ``patterns``. No I/O."""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from millstream.shared.wording import counted
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.patterns.clustering import Steps, clusters_of, template_of
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.logs.patterns.trends import interval_for
from millstream_server.search.results.patterns.line_patterns import CAPTURE, widened
from millstream_server.search.results.patterns.table import SignatureTable
from millstream_server.search.results.patterns.tally import SignatureTally

#: Grafana draws a chart for each pattern.
PATTERNS_MAX = 300
_STEPS_PER_PAUSE = 10
_ERROR_LEVELS = ("error", "critical", "fatal")


class LokiPattern(NamedTuple):
    """The lines with one pattern and one ``detected_level``."""

    pattern: str
    level: str
    #: The start of each time bucket that has lines, in seconds, and the number of those lines.
    samples: list[tuple[int, int]]


class LokiPatternListing:
    """An ``Aggregation``. Its buckets are those of a trend, and at least ``step_ms`` long."""

    def __init__(self, times_ms: range, step_ms: int, memory_bytes: int) -> None:
        self._interval_ms = interval_for(times_ms.start, times_ms.stop, step_ms)
        # The table does not count the patterns of its entries.
        self._table = SignatureTable(memory_bytes // 2)
        self._tallies: dict[tuple[str, str], SignatureTally] = {}
        self._wordless_lines = 0
        #: After ``finish``, the most frequent patterns and errors, in descending order of lines.
        self.patterns: list[LokiPattern] = []

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Ask a scan for the signatures of its lines."""
        request.signatures.interval_ms = self._interval_ms
        request.signatures.with_line_patterns = True

    def add(self, response: pb.SearchSpanResponse) -> Iterator[None]:
        """Merge the signatures of a scan, and yield where the caller may pause."""
        return islice(self._add(response), None, None, _STEPS_PER_PAUSE)

    def finish(self) -> Iterator[None]:
        """Form the patterns after the last scan, and yield where the caller may pause."""
        return islice(self._finish(), None, None, _STEPS_PER_PAUSE)

    def warnings(self) -> list[str]:
        """Return the reasons why the patterns do not account for every line."""
        warnings = []
        if len(self._tallies) > len(self.patterns):
            warnings.append(
                f"The result has only {len(self.patterns):,} of {len(self._tallies):,} patterns. "
                "It keeps the most frequent patterns and errors. Narrow the selector."
            )
        if self._table.dropped_lines:
            warnings.append(
                "The messages are too diverse for the broker's memory, so the patterns omit "
                f"{counted(self._table.dropped_lines, 'line')}. Narrow the selector or the time "
                "range."
            )
        if self._wordless_lines:
            warnings.append(
                f"The patterns omit {counted(self._wordless_lines, 'line')} without a fixed word."
            )
        return warnings

    def _add(self, response: pb.SearchSpanResponse) -> Steps[None]:
        for count in response.signatures.counts:
            signature = Signature(count.level, count.text)
            yield from self._table.add(signature, SignatureTally.from_proto(count))

    def _finish(self) -> Steps[None]:
        for cluster in (yield from clusters_of(self._table.tallies)):
            template = (yield from template_of(cluster)).text
            # The lines of one cluster can have different formats, which need different patterns.
            for signature in cluster:
                self._add_tally(self._table.tallies[signature], template)
                yield
        for pattern, level in self._chosen():
            tally = self._tallies[pattern, level]
            self.patterns.append(LokiPattern(pattern, level, _samples_of(tally)))
            yield

    def _add_tally(self, tally: SignatureTally, template: str) -> None:
        pattern = widened(tally.line_pattern, template)
        key = pattern, tally.detected_level
        if pattern == CAPTURE:
            self._wordless_lines += tally.count
        else:
            self._tallies[key] = self._tallies[key] + tally if key in self._tallies else tally

    def _chosen(self) -> list[tuple[str, str]]:
        """Sort the patterns and apply the limit, of which half is kept for errors."""
        keys = sorted(self._tallies, key=lambda key: (-self._tallies[key].count, key))
        errors = [index for index, (_, level) in enumerate(keys) if level in _ERROR_LEVELS]
        preferred = dict.fromkeys([*errors[: PATTERNS_MAX // 2], *range(len(keys))])
        return [keys[index] for index in sorted(islice(preferred, PATTERNS_MAX))]


def _samples_of(tally: SignatureTally) -> list[tuple[int, int]]:
    buckets = enumerate(tally.counts, tally.first_ms // tally.interval_ms)
    return [(bucket * tally.interval_ms // 1000, count) for bucket, count in buckets if count]
