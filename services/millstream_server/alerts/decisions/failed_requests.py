"""Relates the errors of a rule for new patterns by their trace IDs.

A request fails with a ``KeyError``, and the web server then logs the status 500. The two lines have
the same trace ID, so the second one is a *consequence*, and does not notify on its own. The rule
learns that from a second query, which groups its recent errors by trace ID and pattern.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property, lru_cache
from heapq import nlargest
from typing import NamedTuple

from msgspec.structs import replace

from millstream_protocol.v1.partition_search_service_pb2 import ERROR_KIND_SERVER_SPAN
from millstream_server.alerts.decisions.condition import RuleValues
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.logs.derived_fields.fields import ANY_TRACE_ID
from millstream_server.logs.fields.traces.ids import normalized_id
from millstream_server.logs.patterns.causes import (
    TraceError,
    causes_among,
    is_failed_response,
    is_message,
    kind_of,
    precedence,
)
from millstream_server.logs.patterns.novelty import without_names
from millstream_server.logs.patterns.problems import MAY_BE_ERROR, problem_of, reports_response
from millstream_server.logs.patterns.signatures import STATUS, Signature
from millstream_server.search.standing.windows.model import (
    SAMPLES_MAX,
    Key,
    LineRef,
    QueryWindow,
    StandingQuery,
    WindowGroup,
)

# An error is compared with the errors of at least this period before it.
_CONTEXT_MS = 90_000
# A request's other errors may be missing if it fails this close to either end of the period.
_EDGE_MS = 30_000
# If traces were cut, exceptions explain a pattern that is at most this many times as frequent.
_CUT_RATIO_MAX = 4
# Fewer failed requests may have had a handled exception by coincidence.
_FATAL_REQUESTS_MIN = 3


def traces_query(rule: EvaluatedRule, step_ms: int) -> StandingQuery:
    """Return the query for the errors of a rule by trace ID and pattern. It has the rule's topics
    and condition, so an exception that the rule cannot report explains nothing."""
    return replace(
        rule.standing_query(step_ms),
        query=rule.narrowed(MAY_BE_ERROR),
        fields=("span_kind", STATUS.name, ANY_TRACE_ID.name),
        window_ms=2 * _stride_ms(step_ms),
        lookback_ms=0,
    )


def _stride_ms(step_ms: int) -> int:
    return _CONTEXT_MS + -_CONTEXT_MS % step_ms


def signature_in(group: WindowGroup) -> Signature:
    """Return the signature of a group of either query of a rule for new patterns."""
    return Signature(*group.labels[-2:])


@lru_cache(maxsize=1024)  # A flood has few patterns in many traces.
def _problem_in(signature: Signature) -> Signature:
    return without_names(problem_of(signature))


class Occurrence(NamedTuple):
    """The lines of one pattern in one trace, or its lines without a trace ID."""

    pattern: Key
    error: TraceError
    trace_id: str | None
    group: WindowGroup
    #: The window that has the group, and the group's key in it.
    window: QueryWindow
    key: Key

    @property
    def problem(self) -> Signature:
        """The signature under which the pattern is recognized."""
        return self.error.pattern


class FailedRequests:
    """The errors of a period, by their patterns and their traces."""

    def __init__(self, traces: RuleValues | None, since_ms: int, end_ms: int, step_ms: int) -> None:
        """``traces`` has the values of ``traces_query``, if they are being read."""
        self._traces = traces
        ends_ms = range(end_ms, min(since_ms, end_ms) - 1, -_stride_ms(step_ms))
        windows = [traces.window(each) for each in ends_ms] if traces else []
        start_ms = windows[-1].start_ms if windows else end_ms
        self._inner_ms = range(start_ms + _EDGE_MS, end_ms - _EDGE_MS)
        kinds = {gap.kind for window in windows for gap in window.gaps}
        # With too many errors, any trace may lack its exception.
        self._is_cut = "cut" in kinds
        #: True if further errors of the period may soon be known.
        self.is_incomplete = not windows or bool(kinds - {"cut"})
        self._by_problem: defaultdict[Signature, list[Occurrence]] = defaultdict(list)
        self._by_trace: defaultdict[str | None, list[Occurrence]] = defaultdict(list)
        self._exceptions_total = 0
        self._causes: dict[str, dict[Signature, Signature]] = {}
        for window in windows:
            for key, group in window.groups.items():
                problem = _problem_in(signature_in(group))
                if problem.is_error:
                    span_kind, status, written_id = group.labels[:-2]
                    kind = kind_of(status, span_kind)
                    error = TraceError(problem, group.first_ms, kind)
                    trace_id = normalized_id(written_id)
                    self._add(Occurrence(key[-1:], error, trace_id, group, window, key))

    def _add(self, occurrence: Occurrence) -> None:
        self._by_problem[occurrence.problem].append(occurrence)
        if occurrence.trace_id is not None:
            self._by_trace[occurrence.trace_id].append(occurrence)
            self._exceptions_total += occurrence.problem.is_exception

    @property
    def has_traces(self) -> bool:
        """True if any error has a trace ID."""
        return bool(self._by_trace)

    def occurrences(self, signature: Signature, since_ms: int) -> list[Occurrence]:
        """Return an error's occurrences from some time on. A window that was cut keeps its oldest
        traces, so these stand in for the missing ones."""
        occurrences = self._by_problem.get(_problem_in(signature), [])
        found = [each for each in occurrences if each.group.last_ms >= since_ms]
        return found or (occurrences if self._is_cut else [])

    def unexplained(self, found: list[Occurrence]) -> list[Occurrence]:
        """Return the occurrences of one error that are not consequences of an exception."""
        own = [each for each in found if self._exception_behind(each) is None]
        return self.despite_cut(own, found)

    def without_cause(self, found: list[Occurrence]) -> list[Occurrence]:
        """Like ``unexplained``, for a former consequence. Any more telling error explains it,
        except a message that has also occurred alone, which a request can thus survive."""
        own = [
            each
            for each in found
            if self._exception_behind(each) is None
            and all(other.problem in self._lone_messages for other in self.more_telling(each))
        ]
        return self.despite_cut(own, found)

    @cached_property
    def _lone_messages(self) -> set[Signature]:
        return {
            first.problem
            for first, *others in self._by_trace.values()
            if first.group.first_ms in self._inner_ms
            and is_message(first.error)
            and all(other.problem == first.problem for other in others)
        }

    def unexplained_by_known(self, found: list[Occurrence]) -> list[Occurrence]:
        """Like ``unexplained``, for a new error whose traces have only known exceptions.

        The program may handle such an exception, which then must not hide a new failure. It
        therefore explains no message, the report of a 5xx status only if it has ended a server's
        span, and a span or an access line only with evidence that it is fatal."""
        first_ms = min((each.group.first_ms for each in found), default=0)

        def is_explained(each: Occurrence) -> bool:
            if each.problem.is_exception:
                return reports_response(each.problem) and any(
                    cause.error.kind == ERROR_KIND_SERVER_SPAN
                    for cause in self.possible_causes(each)
                )
            return not is_message(each.error) and self._has_fatal_exception(each.trace_id, first_ms)

        return self.despite_cut([each for each in found if not is_explained(each)], found)

    def _has_fatal_exception(self, trace_id: str | None, before_ms: int) -> bool:
        """True if a trace has an exception that no request is known to have survived, and that has
        either ended its failed server spans, or failed several requests before some time."""
        errors = self._by_trace.get(trace_id, [])
        servers = [each.problem for each in errors if each.error.kind == ERROR_KIND_SERVER_SPAN]
        has_escaped = all(problem.is_exception for problem in servers)
        return any(
            (has_escaped and each.problem in servers)
            or bisect_left(failures_ms, before_ms) >= _FATAL_REQUESTS_MIN
            for each in errors
            if (failures_ms := self._failures_ms.get(each.problem)) is not None
        )

    @cached_property
    def _failures_ms(self) -> dict[Signature, list[int]]:
        """For each exception that no request is known to have survived, the sorted times at which
        its requests have failed."""
        failures_ms: defaultdict[Signature, list[int]] = defaultdict(list)
        survived = set()
        for errors in self._by_trace.values():
            times_ms = [each.group.first_ms for each in errors if is_failed_response(each.error)]
            raised = {each.problem: each for each in errors if each.problem.is_exception}
            for problem, each in raised.items():
                failures_ms[problem] += [max(times_ms)] if times_ms else []
                if not times_ms and each.group.first_ms in self._inner_ms:
                    survived.add(problem)
        return {each: sorted(times) for each, times in failures_ms.items() if each not in survived}

    def despite_cut(self, own: list[Occurrence], found: list[Occurrence]) -> list[Occurrence]:
        """If traces were cut, the consequences among an error's occurrences stand for the others
        that have a trace ID, provided that there are enough causes."""
        causes = max(self._exceptions_total, len(found) - len(own))
        if self._is_cut and len(own) < len(found) <= _CUT_RATIO_MAX * causes:
            return [each for each in own if each.trace_id is None]
        return own

    def possible_causes(self, occurrence: Occurrence) -> Iterator[Occurrence]:
        """Yield the errors that may explain an occurrence: the problem of its trace, and, unless it
        is an exception itself, any exception of that trace."""
        cause = self._cause_of(occurrence)
        for other in self._by_trace.get(occurrence.trace_id, ()):
            is_stronger = other.problem.is_exception and not occurrence.problem.is_exception
            if other.problem == cause or is_stronger:
                yield other

    def more_telling(self, occurrence: Occurrence) -> Iterator[Occurrence]:
        """Yield the errors without an exception that precede an occurrence in its trace."""
        for other in self._by_trace.get(occurrence.trace_id, ()):
            is_rival = not other.problem.is_exception and other.problem != occurrence.problem
            if is_rival and precedence(other.error) < precedence(occurrence.error):
                yield other

    def of_same_failure(self, occurrences: Iterable[Occurrence]) -> Iterator[Occurrence]:
        """Yield the other errors in the traces of some occurrences, except those of other bugs."""
        for own in occurrences:
            for other in self._by_trace.get(own.trace_id, ()):
                is_related = (
                    not other.problem.is_exception or self._exception_behind(other) == own.problem
                )
                if other.problem != own.problem and is_related:
                    yield other

    def _exception_behind(self, occurrence: Occurrence) -> Signature | None:
        """Return the exception of which an occurrence is a consequence, if there is one."""
        cause = self._cause_of(occurrence)
        return cause if cause and cause.is_exception else None

    def _cause_of(self, occurrence: Occurrence) -> Signature | None:
        trace_id = occurrence.trace_id
        if trace_id is None:
            return None
        if trace_id not in self._causes:
            self._causes[trace_id] = causes_among(each.error for each in self._by_trace[trace_id])
        cause = self._causes[trace_id][occurrence.problem]
        return None if cause == occurrence.problem else cause

    def newest_lines(self, occurrences: list[Occurrence]) -> tuple[LineRef, ...]:
        """Return the newest few lines of some occurrences, the newest first."""
        assert self._traces is not None
        newest = nlargest(SAMPLES_MAX, occurrences, key=lambda each: each.group.last_ms)
        lines = {
            line for each in newest for line in self._traces.newest_lines(each.window, each.key)
        }
        return tuple(nlargest(SAMPLES_MAX, lines))
