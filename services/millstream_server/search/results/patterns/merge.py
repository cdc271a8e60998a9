"""Turns the signatures of one search into its patterns. No I/O."""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from millstream.shared.wording import counted
from millstream.v1 import search_patterns_pb2 as pb
from millstream.v1.search_service_pb2 import ListPatternsResponse, SearchProgress, SearchRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import (
    SearchSpanRequest,
    SearchSpanResponse,
)
from millstream_server.logs.patterns.clustering import Steps, clusters_of
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.logs.patterns.trends import interval_for
from millstream_server.search.gather.request import check_query, starting_position, time_ms_in
from millstream_server.search.results.patterns.changes import rise_of, with_new_apart
from millstream_server.search.results.patterns.conditions import (
    PatternGroup,
    groups_of,
    query_prefix,
)
from millstream_server.search.results.patterns.examples import DeferredExamples
from millstream_server.search.results.patterns.problems import Problems
from millstream_server.search.results.patterns.table import SignatureTable
from millstream_server.search.results.patterns.tally import SignatureTally

_LIMIT_DEFAULT = 1000
_LIMIT_MAX = 10_000
_PATTERNS_PER_RESPONSE = 50
# The consequences of a problem have queries too.
_PROBLEMS_PER_RESPONSE = 10
_STEPS_PER_PAUSE = 50


class _Pattern(NamedTuple):
    group: PatternGroup
    tally: SignatureTally
    #: The lines of a pattern, or the occurrences of a problem.
    frequency: int
    is_error: bool
    change: "pb.PatternChange.ValueType"
    rise: float


class PatternListing:
    """The ``Aggregation`` for one call of `ListPatterns`."""

    def __init__(
        self,
        request: pb.ListPatternsRequest,
        now_ms: int,
        memory_bytes: int,
        examples: DeferredExamples | None = None,
    ) -> None:
        """The caller must fetch the ``examples`` after ``finish``. Without them, the scans return
        complete examples, which do not suffice for problems.

        Raises ServiceError INVALID_REQUEST."""
        self._examples = examples
        self._request = request
        self._now_ms = now_ms
        #: The search that scans for this listing.
        self.search = SearchRequest(
            topics=request.topics,
            query=request.query,
            since=request.since,
            until=request.until,
            failed_spans_only=request.failed_spans_only,
        )
        self.search.count.SetInParent()
        check_query(request.query)
        self._prefix = query_prefix(request.query)
        if request.limit > _LIMIT_MAX:
            raise ServiceError(Reason.INVALID_REQUEST, f"limit: must be at most {_LIMIT_MAX}")
        self._new_since_ms = new_ms = time_ms_in("new_since", request.new_since, now_ms)
        position = starting_position(self.search, now_ms)
        if new_ms is not None and not (
            (position.since_ms is None or position.since_ms < new_ms)
            and (position.until_ms is None or new_ms < position.until_ms)
        ):
            raise ServiceError(
                Reason.INVALID_REQUEST,
                "new_since: must be later than since and earlier than until, because the lines "
                "before it show what is usual",
            )
        assert examples is not None or not request.problems
        self._problems = Problems(memory_bytes, new_ms) if request.problems else None
        self._table = self._problems.table if self._problems else SignatureTable(memory_bytes)
        # The first and the last time of any line in the time range, as far as they are known.
        self._logged_ms: tuple[int, ...] = ()
        self._lines = 0
        self._since_ms = position.since_ms
        self._groups: list[tuple[PatternGroup, SignatureTally]] = []
        self._is_grouped = False
        self._patterns: list[_Pattern] = []

    def ask(self, request: SearchSpanRequest) -> None:
        """Ask a scan for the signatures of its lines."""
        times_ms = self._asked_times(request) or [0]
        request.signatures.interval_ms = interval_for(min(times_ms), max(times_ms))
        request.signatures.accepts_folders = True
        if self._new_since_ms is not None:
            request.signatures.new_since_ms = self._new_since_ms
        if self._problems:
            self._problems.ask(request)
        if self._examples is not None:
            self._examples.defer(request)

    def add(self, response: SearchSpanResponse) -> Iterator[None]:
        """Merge the signatures of a scan, and yield where the caller may pause."""
        return islice(self._add(response), None, None, _STEPS_PER_PAUSE)

    def note_lines_at(self, *times_ms: int) -> None:
        """Record that the topics have lines at these times, which need not match the query."""
        times_ms = (*times_ms, *self._logged_ms)
        if times_ms:
            self._logged_ms = min(times_ms), max(times_ms)

    def group(self) -> Iterator[None]:
        """Do the first part of ``finish``, after which ``note_lines_at`` still has an effect."""
        return islice(self._group(), None, None, _STEPS_PER_PAUSE)

    def depends_on_first_line(self) -> bool:
        """After ``group``, False if noting an earlier line cannot change the result. A pattern is
        most likely to be rising if the topics have had lines from the start of the time range,
        and none after the latest known line."""
        new_ms = self._new_since_ms
        if (
            new_ms is None
            or self._since_ms is None
            or min(self._logged_ms, default=new_ms) >= new_ms
        ):
            return True
        longest_ms = range(self._since_ms, self._logged_ms[1] + 1)
        known = (tally for _, tally in self._groups if tally.recent_count < tally.count)
        return any(rise_of(tally, longest_ms, new_ms) for tally in known)

    def finish(self) -> Iterator[None]:
        """Form the patterns after the last scan, and yield where the caller may pause."""
        return islice(self._finish(), None, None, _STEPS_PER_PAUSE)

    def responses(self, progress: SearchProgress) -> Iterator[ListPatternsResponse]:
        """Yield the finished result. Its warnings are added to ``progress``."""
        patterns = self._chosen()
        times_ms = [*self._asked_times(progress), *self._logged_ms] or [self._now_ms]
        first_ms = min(times_ms)
        last_ms = max(times_ms)
        interval_ms = interval_for(first_ms, last_ms)
        summary = pb.PatternSummary(
            lines=self._lines,
            trend_start_ms=max(first_ms - first_ms % interval_ms, -(1 << 63)),
            trend_interval_ms=interval_ms,
            new_since_ms=self._new_since_ms,
            omitted_patterns=len(self._patterns) - len(patterns),
            ungrouped_lines=self._table.dropped_lines,
        )
        size = _PATTERNS_PER_RESPONSE
        if self._problems:
            size = _PROBLEMS_PER_RESPONSE
            summary.has_problems = True
            summary.unlinked_lines = self._problems.unlinked_lines
            # The linked lines of a dropped entry count again if its signature has returned.
            summary.ungrouped_lines = self._lines - self._problems.listed_lines
        warnings = list(self._warnings(summary))
        progress.warnings.extend(warnings)
        progress.hints.extend(warnings)
        for start in range(0, len(patterns) or 1, size):
            messages = [
                self._message(pattern, pattern.tally.trend(first_ms, last_ms, interval_ms))
                for pattern in patterns[start : start + size]
            ]
            yield ListPatternsResponse(patterns=messages, progress=progress, summary=summary)

    def _asked_times(self, scope: SearchSpanRequest | SearchProgress) -> list[int]:
        """Return the times that the trend covers even if they have no lines."""
        if not scope.HasField("since_ms"):
            return []
        end_ms = scope.until_ms - 1 if scope.HasField("until_ms") else self._now_ms
        return [scope.since_ms, max(scope.since_ms, min(end_ms, self._now_ms))]

    def _add(self, response: SearchSpanResponse) -> Steps[None]:
        times_ms: list[int] = []
        for count in response.signatures.counts:
            signature = Signature(count.level, count.text)
            times_ms += count.first_ms, count.last_ms
            if not self._problems:
                tally = SignatureTally.from_proto(count)
                self._lines += tally.count
                yield from self._table.add(signature, tally)
            else:
                self._lines += sum(count.counts)
                yield from self._problems.add(signature, count)
        self.note_lines_at(*times_ms)

    def _group(self) -> Steps[None]:
        table = self._table
        folds = table.folds()
        clusters = []
        for cluster in (yield from clusters_of(table.tallies)):
            clusters += yield from with_new_apart(cluster, table.tallies, folds)
        for group in (yield from groups_of(clusters, folds)):
            self._groups.append((group, (yield from table.total(group.members))))
            yield
        if self._problems:
            self._groups = yield from self._problems.select(self._groups)
        self._is_grouped = True

    def _finish(self) -> Steps[None]:
        if not self._is_grouped:
            yield from self._group()
        new_ms = self._new_since_ms
        for group, tally in self._groups:
            change = pb.PATTERN_CHANGE_UNSPECIFIED
            rise = 0.0
            if tally.recent_count == tally.count:
                change = pb.PATTERN_CHANGE_NEW
            elif new_ms is not None:
                rise = rise_of(tally, range(self._logged_ms[0], self._logged_ms[1] + 1), new_ms)
                change = pb.PATTERN_CHANGE_RISING if rise else change
            if change or new_ms is None or self._request.include_unchanged:
                is_error = group.members[0].is_error
                frequency = self._problems.occurrences(group) if self._problems else tally.count
                self._patterns.append(_Pattern(group, tally, frequency, is_error, change, rise))
            yield
        if self._examples is not None:
            self._examples.want(pattern.tally for pattern in self._chosen())

    def _chosen(self) -> list[_Pattern]:
        """Sort the patterns and apply the limit, of which half is kept for the latest errors."""
        limit = self._request.limit or _LIMIT_DEFAULT
        patterns = sorted(self._patterns, key=_order)
        errors = [index for index, pattern in enumerate(patterns) if pattern.is_error]
        errors.sort(key=lambda index: -patterns[index].tally.first_ms)
        preferred = dict.fromkeys([*errors[: limit // 2], *range(len(patterns))])
        return [patterns[index] for index in sorted(islice(preferred, limit))]

    def _warnings(self, summary: pb.PatternSummary) -> Iterator[str]:
        if self._examples is not None:
            yield from self._examples.warnings()
        if self._problems:
            yield from self._problems.warnings()
        if summary.omitted_patterns:
            yield (
                f"The result was cut: it omits {summary.omitted_patterns:,} of "
                f"{len(self._patterns):,} patterns, and keeps the frequent ones and the latest "
                "errors. To see the others, narrow the query."
            )
        if summary.ungrouped_lines:
            yield (
                "The result was cut: the messages are too diverse for the broker's memory, so the "
                f"patterns omit {counted(summary.ungrouped_lines, 'line')}. Counts may be too low, "
                "and an old pattern may look new. Narrow the query or the time range."
            )
        new_ms = self._new_since_ms
        if new_ms is not None and self._lines and self._logged_ms[0] >= new_ms:
            yield "Every pattern is new, because the time range has no earlier lines."
        if new_ms is not None and new_ms > max((self._now_ms, *self._logged_ms)):
            yield "No pattern can be new, because new_since is in the future."

    def _message(self, pattern: _Pattern, trend: list[int]) -> pb.LogPattern:
        group = pattern.group
        tally = pattern.tally
        example = tally.example if self._examples is None else self._examples.of(tally)
        topic, partition, offset, text, service, trace_id = example
        return pb.LogPattern(
            template=group.template,
            level=group.members[0].level,
            is_exception=group.members[0].is_exception,
            count=tally.count,
            first_ms=tally.first_ms,
            last_ms=tally.last_ms,
            trend=trend,
            example=pb.PatternExample(
                topic=topic,
                partition=partition,
                offset=offset,
                text=text,
                service=service,
                trace_id=trace_id,
            ),
            query=self._prefix + group.condition,
            condition=group.condition,
            change=pattern.change,
            recent_count=tally.recent_count,
            rise=pattern.rise,
            problem=self._problems.message(group, tally, self._prefix) if self._problems else None,
        )


def _order(pattern: _Pattern) -> tuple[bool, bool, int, int, str]:
    change = pattern.change
    is_urgent = bool(change) and pattern.is_error
    return not is_urgent, not change, change, -pattern.frequency, pattern.group.condition
