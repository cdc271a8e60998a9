"""Links the errors of each trace, within a limit on memory. No I/O.

A failed request may leave a line with a ``KeyError``, a span with the same exception, and an access
line with the status 500. They can be in different topics, so only the first broker sees them all.
It keeps five numbers for each error with a trace ID. Once the patterns are known, it visits each
trace. Here, the line and the span are one occurrence of the ``KeyError``, and the access line is
its consequence.

An error that is not linked is *loose*: it counts as one occurrence of its own pattern.
"""

import sys
from array import array
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from itertools import repeat
from typing import NamedTuple

from msgspec.structs import replace

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.patterns.causes import SPAN_KINDS, TraceError, causes_among
from millstream_server.logs.patterns.clustering import Steps
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.results.patterns.tally import (
    SERVICES_MAX,
    VERSIONS_MAX,
    SignatureTally,
    latest_names,
)

# Only the lines of one bucket become objects at a time.
_BUCKETS = 256
# The five numbers, and the time that is kept again for the line's problem.
_LINE_BYTES = 56
_SOURCE_BYTES = 400
_LINES_PER_STEP = 32
# These times are sorted in one step.
_UNTRACED_TIMES_MAX = 100_000
# A server logs an escaped exception just after the span of its request has ended.
_LOGGING_DELAY_MS_MAX = 1000
# Further patterns of the same traces are listed as problems, so that no error is hidden.
_CONSEQUENCES_MAX = 20


class _Source(NamedTuple):
    """The properties that the lines of an ``ErrorRun`` share."""

    signature: Signature
    topic: str
    partition: int
    version: str
    service: str
    kind: "pb.ErrorKind.ValueType"


class _Line(NamedTuple):
    time_ms: int
    offset: int
    duration_ms: int
    source: _Source


class LinkedLines:
    """The linked lines in which a pattern is a problem."""

    def __init__(self) -> None:
        self._times_ms = array("q")
        self._last_ms: dict[_Source, int] = {}
        self._latest: tuple[int, str, int, int] | None = None
        #: The number of traces, except those that a loose line counts. ``with_loose`` adds these.
        self.occurrences = 0
        #: The number of lines of other patterns that these traces explain.
        self.consequences = Counter[Signature]()

    def add(self, line: _Line) -> None:
        """Add a line."""
        time_ms, offset, _, source = line
        self._times_ms.append(time_ms)
        self._last_ms[source] = max(time_ms, self._last_ms.get(source, time_ms))
        place = time_ms, source.topic, source.partition, offset
        self._latest = max(place, self._latest or place)

    def with_loose(self, whole: SignatureTally, new_ms: int | None) -> Steps[SignatureTally | None]:
        """Add up these lines and the loose ones, given the tally of all the pattern's lines."""
        self.occurrences += whole.loose.count if whole.loose else 0
        if self._latest is None:
            return whole.loose
        _, topic, partition, offset = self._latest
        tally = yield from _tally_of(self._times_ms, whole.interval_ms, new_ms)
        tally = _with_sources(tally, self._last_ms)
        if whole.loose is not None:
            tally += whole.loose
        return _with_example(tally, (topic, partition, offset), whole)


class TraceLinks:
    """The errors of one listing that have a trace ID."""

    def __init__(self, memory_bytes: int, new_since_ms: int | None) -> None:
        self._free_bytes = memory_bytes
        self._new_since_ms = new_since_ms
        self._sources: dict[_Source, int] = {}
        self._buckets = [array("q") for _ in range(_BUCKETS)]
        self._untraced = _UntracedExceptions()
        #: The errors that are loose for lack of memory.
        self.cut_lines = 0

    def add(self, signature: Signature, count: pb.SignatureCount) -> Steps[SignatureTally]:
        """Keep the lines of a count that can be linked. Returns its tally with the loose ones."""
        whole = SignatureTally.from_proto(count)
        topic, partition = whole.example[:2]
        loose = None
        for run in count.errors:
            source = _Source(signature, topic, partition, run.version, run.service, run.kind)
            if run.traces and self._reserve(source, len(run.traces)):
                yield from self._keep(self._sources[source], run)
                continue
            self.cut_lines += len(run.traces)
            times_ms = run.times_ms[:]
            if signature.is_exception and not run.traces and run.kind not in SPAN_KINDS:
                if self._untraced.has_space(len(times_ms)) and self._reserve(source, len(times_ms)):
                    self._untraced.add(signature, times_ms)
                else:
                    self._untraced.omitted_lines += len(times_ms)
            tally = yield from _tally_of(times_ms, whole.interval_ms, self._new_since_ms)
            tally = _with_sources(tally, {source: tally.last_ms})
            tally = _with_example(tally, (topic, partition, run.offsets[-1]), whole)
            loose = tally if loose is None else loose + tally
        return replace(whole, loose=loose)

    def resolve(
        self, pattern_of: Callable[[Signature], Signature | None]
    ) -> Steps[defaultdict[Signature, LinkedLines]]:
        """Give each line to a problem, after the last ``add``. ``pattern_of`` returns the first
        signature of a signature's pattern, or None if that was dropped."""
        sources = list(self._sources)
        patterns = []
        for source in sources:
            patterns.append(pattern_of(source.signature))
            yield
        problems = defaultdict[Signature, LinkedLines](LinkedLines)
        while self._buckets:
            traces = defaultdict[int, list[tuple[Signature, _Line]]](list)
            numbers = [iter(self._buckets.pop())] * 5
            for trace, time_ms, offset, duration_ms, index in zip(*numbers, strict=True):
                if pattern := patterns[index]:
                    line = _Line(time_ms, offset, duration_ms, sources[index])
                    traces[trace].append((pattern, line))
                yield
            for trace in sorted(traces):
                yield from self._resolve_trace(traces[trace], problems)
        self.cut_lines += min(self._untraced.omitted_lines, self._untraced.unmatched_traces)
        return problems

    def _resolve_trace(
        self, lines: list[tuple[Signature, _Line]], problems: defaultdict[Signature, LinkedLines]
    ) -> Steps[None]:
        by_pattern = defaultdict(list)
        errors = []
        for pattern, line in lines:
            by_pattern[pattern].append(line)
            errors.append(TraceError(pattern, line.time_ms, line.source.kind))
            yield
        causes = causes_among(errors)
        for pattern, own in sorted(by_pattern.items()):
            explained = problems[causes[pattern]].consequences
            fits = pattern in explained or len(explained) < _CONSEQUENCES_MAX
            if causes[pattern] != pattern and fits:
                explained[pattern] += len(own)
                continue
            problem = problems[pattern]
            if not self._untraced.take_line_of(pattern, own):
                problem.occurrences += 1
            for line in own:
                problem.add(line)
                yield

    def _reserve(self, source: _Source, line_count: int) -> bool:
        size_bytes = line_count * _LINE_BYTES
        if source not in self._sources:
            size_bytes += _SOURCE_BYTES + sys.getsizeof(source.signature.text)
        if size_bytes > self._free_bytes:
            return False
        self._free_bytes -= size_bytes
        self._sources.setdefault(source, len(self._sources))
        return True

    def _keep(self, source_index: int, run: pb.ErrorRun) -> Steps[None]:
        durations_ms = run.durations_ms or repeat(0)
        rows = zip(run.traces, run.times_ms, run.offsets, durations_ms, repeat(source_index))
        for index, row in enumerate(rows):
            self._buckets[row[0] % _BUCKETS].extend(row)
            if not index % _LINES_PER_STEP:
                yield


class _UntracedExceptions:
    """The times of the log lines that have an exception, but no trace ID.

    A server often logs an escaped exception outside of the request's span. If only spans of a trace
    have that exception, such a line from the same moment is taken for a part of that request.
    """

    def __init__(self) -> None:
        self._times_ms = defaultdict[Signature, list[int]](list)
        self._time_count = 0
        self._is_taken: dict[Signature, bytearray] = {}
        #: The lines whose times did not fit, and the traces that they might belong to.
        self.omitted_lines = 0
        self.unmatched_traces = 0

    def has_space(self, line_count: int) -> bool:
        return self._time_count + line_count <= _UNTRACED_TIMES_MAX

    def add(self, signature: Signature, times_ms: Sequence[int]) -> None:
        self._time_count += len(times_ms)
        self._times_ms[signature] += times_ms

    def take_line_of(self, signature: Signature, lines: Sequence[_Line]) -> bool:
        """True if the lines of a trace are spans, and an unused untraced line belongs to them."""
        are_spans = all(line.source.kind in SPAN_KINDS for line in lines)
        if not (are_spans and signature.is_exception):
            return False
        times_ms = self._times_ms[signature]
        if signature not in self._is_taken:
            times_ms.sort()
            self._is_taken[signature] = bytearray(len(times_ms))
        is_taken = self._is_taken[signature]
        end_ms = max(line.time_ms + line.duration_ms for line in lines)
        first = bisect_left(times_ms, min(line.time_ms for line in lines))
        end = bisect_left(times_ms, end_ms)
        last = bisect_left(times_ms, end_ms + _LOGGING_DELAY_MS_MAX)
        nearest = [is_taken.find(0, end, last), is_taken.rfind(0, first, end)]
        found = [index for index in nearest if index >= 0]
        if not found:
            self.unmatched_traces += 1
            return False
        is_taken[min(found, key=lambda index: abs(times_ms[index] - end_ms))] = 1
        return True


def _tally_of(
    times_ms: Sequence[int], interval_ms: int, new_ms: int | None
) -> Steps[SignatureTally]:
    """Return the tally of at least one line, without an example."""
    buckets = Counter[int]()
    recent_count = 0
    first_ms = last_ms = times_ms[0]
    step = 8 * _LINES_PER_STEP
    for start in range(0, len(times_ms), step):
        part = times_ms[start : start + step]
        first_ms = min(first_ms, *part)
        last_ms = max(last_ms, *part)
        buckets.update(map(interval_ms.__rfloordiv__, part))
        recent_count += 0 if new_ms is None else sum(map(new_ms.__le__, part))
        yield
    counts = [buckets[bucket] for bucket in range(min(buckets), max(buckets) + 1)]
    no_example = "", 0, 0, "", "", ""
    return SignatureTally(first_ms, last_ms, interval_ms, counts, recent_count, no_example, "", "")


def _with_sources(tally: SignatureTally, last_ms: dict[_Source, int]) -> SignatureTally:
    seen = last_ms.items()
    return replace(
        tally,
        versions=latest_names(((each.version, at_ms) for each, at_ms in seen), VERSIONS_MAX),
        services=latest_names(((each.service, at_ms) for each, at_ms in seen), SERVICES_MAX),
    )


def _with_example(
    tally: SignatureTally, place: tuple[str, int, int], whole: SignatureTally
) -> SignatureTally:
    """Give a tally the line at a place as its example, which ``whole`` may have read already."""
    if place == whole.example[:3]:
        return replace(tally, example=whole.example, is_example_deferred=whole.is_example_deferred)
    return replace(tally, example=(*place, "", "", ""), is_example_deferred=True)
