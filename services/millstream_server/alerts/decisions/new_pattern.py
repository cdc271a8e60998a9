"""Fires for a pattern that the baseline lacks, for as long as it keeps occurring.

If ``timeout after <*> ms`` has not occurred in the last day, its first line fires an alert, which
resolves after a window without such a line. Only a recent line makes a pattern new here, and
``backlogs`` replays the late ones. The known patterns are not stored: each evaluator computes them
from the lines of the baseline.

A new error with a trace ID first waits for the other errors of its request:

    new --> waiting --a line that no other error of its trace explains--> firing
    waiting --all its lines are explained--> consequence --a line that is not--> waiting

Waiting patterns and consequences are stored in ``RuleState.undecided``, and do not count as known.
Only evidence makes a pattern a consequence, so a waiting pattern fires if the traces are missing.
A known exception is weaker evidence than one that notifies, because the program may handle it.
"""

from collections.abc import Generator, Iterable, Mapping, Sequence

from msgspec.structs import replace

from millstream_server.alerts.decisions.condition import (
    RuleCondition,
    RuleValues,
    WindowVerdict,
    alert_for,
    awaits_lines,
    update_value,
)
from millstream_server.alerts.decisions.failed_requests import (
    FailedRequests,
    Occurrence,
    signature_in,
)
from millstream_server.alerts.decisions.former_keys import convert_patterns
from millstream_server.alerts.decisions.outages import oldest_timely_ms
from millstream_server.alerts.decisions.state import Alert, RuleState, WaitingError
from millstream_server.logs.patterns.causes import is_message
from millstream_server.logs.patterns.novelty import recognize
from millstream_server.logs.patterns.problems import reports_response
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.standing.arrivals.ranges import LATE_MS
from millstream_server.search.standing.windows.model import (
    Key,
    QueryWindow,
    WindowGap,
    WindowGroup,
)

#: How long an error waits for the others of its request. OpenTelemetry exports every five seconds.
WAIT_MS = 10_000
#: How long an error that seems to have no exception waits while the traces are incomplete.
PATIENCE_MS = 30_000
#: The most consequences that a notification lists.
CONSEQUENCES_MAX = 5
#: Further patterns fire without waiting.
UNDECIDED_MAX = 500
#: With more lines in a minute, the traces are read only while a pattern needs them.
BUSY_LINES = 2000
# Known patterns expire in this many steps for each length of the baseline.
_EXPIRIES = 24


class NewPatternCondition(RuleCondition):
    """Remembers the patterns that have occurred, and recognizes new ones."""

    def __init__(self, state: RuleState, step_ms: int) -> None:
        super().__init__(state, step_ms)
        self._seen: set[Key] = set()
        self._marks: set[int] = set()
        self._prepared_ms: int | None = None
        self._is_reloaded = False
        self.needs_traces = True
        # When the traces were last compared, and the consequences that have occurred since.
        self._compared_ms = 0
        self._recurred: dict[Key, QueryWindow] = {}

    def prepare(
        self, values: RuleValues, end_ms: int
    ) -> Generator[None, None, tuple[WindowGap, ...]]:
        """Learn the patterns of the baseline, and forget those that have left it."""
        state = self._state
        prepared_ms = self._prepared_ms
        age_ms = None if prepared_ms is None or self._is_reloaded else end_ms - prepared_ms
        if age_ms is not None and age_ms < state.rule.baseline_ms // _EXPIRIES:
            return ()
        baseline = values.lookback(end_ms)
        if not baseline.is_complete:
            is_needed = prepared_ms is None or (self._is_reloaded and awaits_lines(baseline.gaps))
            is_cut = any(gap.kind == "cut" for gap in baseline.gaps)
            return baseline.gaps if is_needed or is_cut else ()
        if prepared_ms is None:
            convert_patterns(
                state, {key: signature_in(group) for key, group in _by_first_line(baseline)}
            )
        known = [
            (key, group)
            for key, group in _by_first_line(baseline)
            if key not in state.undecided
            and (
                key in self._seen
                or key in state.alerts
                or group.first_ms < max(state.floor_ms, self._late_ms())
            )
        ]
        marks: set[int] = set()
        for _, group in known:
            marks.update(recognize(signature_in(group), marks).marks)
            yield
        state.undecided = {
            key: waiting
            for key, waiting in state.undecided.items()
            if waiting or key in baseline.groups
        }
        self.signatures = {
            key: signature_in(group)
            for key, group in baseline.groups.items()
            if key in state.alerts or key in state.covered_ms or key in state.undecided
        }
        for key in state.alerts.keys() & self.signatures.keys():  # Version 0.6.0 stored none.
            alert = state.alerts[key]
            alert.exception = alert.exception or _exception_in(self.signatures[key])
        self._seen = {key for key, _ in known}.union(state.undecided)
        self._is_reloaded = False
        self._marks = marks
        self._prepared_ms = end_ms
        return ()

    def note_reload(self) -> None:
        """Learn the baseline again. Another parser or version may give its lines other patterns."""
        self._is_reloaded = True

    def knows(self, signature: Signature) -> bool:
        """True if a pattern has occurred in the baseline."""
        return not recognize(signature, self._marks).is_new

    def learn(self, key: Key, signature: Signature) -> None:
        """Take note of a pattern that has fired in a backlog, and is no longer new."""
        super().learn(key, signature)
        self._make_known(key, signature)

    def note_consequences(self, signatures: Mapping[Key, Signature]) -> None:
        """Take note of the new patterns that a backlog has only as consequences."""
        undecided = self._state.undecided
        for key, signature in signatures.items():
            if len(undecided) < UNDECIDED_MAX and not self.knows(signature):
                undecided.setdefault(key, None)

    def judge(
        self, values: RuleValues, window: QueryWindow, earlier: Sequence[QueryWindow]
    ) -> WindowVerdict:
        """Fire the new patterns, and resolve those that have stopped or are no longer new."""
        state = self._state
        verdict = WindowVerdict()
        before = dict(state.undecided)
        for judged in (*earlier, window):
            if not self._seen.issuperset(judged.groups):
                self._discover(values, judged, window, verdict)
        if state.undecided:
            self._settle(values, window, earlier, verdict)
        verdict.has_changed = state.undecided != before
        for key, alert in state.alerts.items():
            update_value(state.rule, alert, window, key)
            age_ms = window.end_ms - alert.since_ms
            is_over = not alert.count or age_ms >= state.rule.baseline_ms + state.rule.window_ms
            if alert.absent_ms:
                if not is_over and window.end_ms > alert.absent_ms:
                    verdict.fired[key] = replace(
                        _alert_for(values, window, key), consequences=alert.consequences
                    )
            elif window.is_complete and age_ms > 0 and is_over:
                verdict.resolved[key] = window.end_ms
        verdict.value = len(state.active()) + len(verdict.fired) - len(verdict.resolved)
        lines_total = sum(group.count for group in window.groups.values())
        self.needs_traces = lines_total * LATE_MS <= BUSY_LINES * state.rule.window_ms or any(
            waiting or key in window.groups for key, waiting in state.undecided.items()
        )
        return verdict

    def _discover(
        self, values: RuleValues, window: QueryWindow, latest: QueryWindow, verdict: WindowVerdict
    ) -> None:
        """Let the new errors of a window wait, and fire its other new patterns."""
        state = self._state
        for key, group in _by_first_line(window):
            if key in self._seen or key in state.undecided:
                continue
            signature = signature_in(group)
            newest = latest.groups.get(key, group)
            covered_ms = state.covered_ms.get(key, 0)
            has_fired = key in state.alerts or group.first_ms < covered_ms
            is_current = group.first_ms >= state.floor_ms and newest.last_ms >= self._late_ms()
            if has_fired or not is_current or self.knows(signature):
                self._make_known(key, signature)
                continue
            self.signatures[key] = signature
            alert = _alert_for(values, window, key)
            if signature.is_error and len(state.undecided) < UNDECIDED_MAX:
                first_ms = max(group.first_ms, self._late_ms())
                state.undecided[key] = WaitingError(alert, first_ms, latest.end_ms)
                self._seen.add(key)
            else:
                self._make_known(key, signature)
                verdict.fired[key] = alert

    def _settle(
        self,
        values: RuleValues,
        window: QueryWindow,
        earlier: Sequence[QueryWindow],
        verdict: WindowVerdict,
    ) -> None:
        """Move the undecided patterns on, by the traces of their lines."""
        undecided = self._state.undecided
        end_ms = window.end_ms
        # Only the windows that are judged again can have late lines.
        fresh_ms = self._late_ms() if earlier else end_ms - self._step_ms
        since_ms = min(fresh_ms, self._compared_ms) if self._recurred else fresh_ms
        for judged in (*earlier, window):
            for key in undecided.keys() & judged.groups.keys():
                self.signatures[key] = signature_in(judged.groups[key])
                if undecided[key] is None and judged.groups[key].last_ms >= fresh_ms:
                    self._recurred[key] = judged
        firsts_ms = [waiting.first_ms for waiting in undecided.values() if waiting]
        # A backtest or a replay has many windows, so it compares less often. After a failover, the
        # lines that it has put off are judged again as late lines.
        is_due = earlier or self.is_ending or not 0 <= end_ms - self._compared_ms < LATE_MS
        if not (firsts_ms or (self._recurred and is_due)):
            return
        requests = FailedRequests(self.traces, min([since_ms, *firsts_ms]), end_ms, self._step_ms)
        self._check_consequences(values, requests, since_ms, end_ms)
        due = {}
        for key, waiting in list(undecided.items()):
            # After a look ahead, the machine returns to the windows before the wait.
            if waiting is not None and waiting.since_ms <= end_ms:
                notifying = self._end_wait(key, waiting, requests, end_ms)
                if notifying is not None:
                    due[key] = waiting, notifying
        for key, (waiting, own) in due.items():
            signature = self.signatures.get(key)
            is_new = not (signature and self.knows(signature))
            self._make_known(key, signature)
            if is_new:
                alert = verdict.fired[key] = _alert_after(waiting, values, window)
                if own and not alert.exception:  # Its other lines may be consequences.
                    alert.samples = requests.newest_lines(own)
                listed = self._listed(requests.of_same_failure(own))
                lines = (line for each in listed for line in requests.newest_lines([each])[:1])
                alert.consequences = tuple(sorted(lines))

    def _check_consequences(
        self, values: RuleValues, requests: FailedRequests, since_ms: int, end_ms: int
    ) -> None:
        """Let a former consequence wait again if nothing explains one of its new lines."""
        undecided = self._state.undecided
        for key in self._recurred.keys() & undecided.keys():
            judged = self._recurred[key]
            found = requests.occurrences(signature_in(judged.groups[key]), since_ms)
            if (own := requests.without_cause(found)) or not found:
                alert = _alert_for(values, judged, key)
                first_ms = max(_first_ms(own), since_ms)
                undecided[key] = WaitingError(alert, first_ms, end_ms, was_consequence=True)
        self._recurred = {}
        self._compared_ms = end_ms

    def _end_wait(
        self, key: Key, waiting: WaitingError, requests: FailedRequests, end_ms: int
    ) -> list[Occurrence] | None:
        """Return the occurrences for which a waiting pattern must notify, as far as they are known.
        Return None if it continues to wait, or needs no notification."""
        undecided = self._state.undecided
        # Without a signature, the pattern's lines are gone, or now have another pattern.
        signature = self.signatures.get(key)
        found = requests.occurrences(signature, waiting.first_ms) if signature else []
        is_exception = bool(waiting.alert.exception)
        is_bug = is_exception and not (signature and reports_response(signature))
        if waiting.was_consequence:
            own = requests.without_cause(found)
        elif is_bug or self._has_new_exception(found, requests):
            own = requests.unexplained(found)
        else:
            own = requests.unexplained_by_known(found)
        unreported = [
            each
            for each in own
            if not any(self._reports(other, each) for other in requests.more_telling(each))
        ]
        own = requests.despite_cut(unreported, own)
        if found and not own:
            undecided[key] = None
            return None
        if any(self._has_replaced(each, waiting, requests) for each in own):
            self._make_known(key, signature)
            return None
        is_untraced = any(each.trace_id is None for each in own)
        # A line without a trace ID may share its exception with a span that has yet to arrive.
        if self.is_ending or (is_untraced and not (is_exception and requests.has_traces)):
            return own
        is_doubtful = not is_exception and requests.is_incomplete
        if end_ms - waiting.since_ms < (PATIENCE_MS if is_doubtful else WAIT_MS):
            return None
        if _first_ms(own) >= waiting.since_ms:  # These later requests have yet to wait.
            undecided[key] = replace(waiting, first_ms=_first_ms(own), since_ms=end_ms)
            return None
        return own

    def _has_new_exception(self, found: list[Occurrence], requests: FailedRequests) -> bool:
        """True if an exception notifies for one of the requests in which an error has occurred."""
        return any(
            self._reports(other, each)
            for each in found
            for other in requests.possible_causes(each)
            if other.problem.is_exception
        )

    def _reports(self, other: Occurrence, own: Occurrence) -> bool:
        """True if another error in the same trace reports an occurrence, or is waiting to."""
        return bool(self._state.undecided.get(other.pattern)) or self._covers(other, own)

    def _has_replaced(
        self, own: Occurrence, waiting: WaitingError, requests: FailedRequests
    ) -> bool:
        """True if an error has arrived too late, so that another one has notified for its request.
        An alert without an exception has fired for some other request, unless it has waited for
        this one in vain."""
        for other in requests.of_same_failure([own]):
            if self._covers(other, own):
                fired_ms = self._state.alerts[other.pattern].since_ms
                has_waited = other.group.first_ms + WAIT_MS <= fired_ms < waiting.since_ms
                if has_waited or other.problem.is_exception:
                    return True
        return False

    def _covers(self, other: Occurrence, own: Occurrence) -> bool:
        """True if the alert of another error in the same trace has already reported an occurrence.
        An exception still notifies after an error without one, and a bug after the exceptions of
        its callers. So does a message that was written after the alert fired, because a long job
        can fail twice."""
        alert = self._state.alerts.get(other.pattern)
        if alert is None or other.group.first_ms >= alert.since_ms:
            return False
        if own.problem.is_exception:
            is_weaker = reports_response(other.problem) and not reports_response(own.problem)
            return other.problem.is_exception and not is_weaker
        return not is_message(own.error) or own.group.first_ms < alert.since_ms

    def _listed(self, others: Iterable[Occurrence]) -> list[Occurrence]:
        """Return the errors that a firing lists as its consequences, the new ones first."""
        undecided = self._state.undecided
        by_time = sorted(others, key=lambda other: other.group.first_ms)
        newest = {other.problem: other for other in by_time}.values()
        return sorted(newest, key=lambda other: other.pattern not in undecided)[:CONSEQUENCES_MAX]

    def _make_known(self, key: Key, signature: Signature | None) -> None:
        self._state.undecided.pop(key, None)
        self._seen.add(key)
        if signature is not None:
            self._marks.update(recognize(signature, self._marks).marks)

    def _late_ms(self) -> int:
        """An earlier line has been decided already, or belongs to a backlog."""
        return oldest_timely_ms(self._state) - self._step_ms


def _exception_in(signature: Signature) -> str:
    return signature.text if signature.is_exception else ""


def _alert_for(values: RuleValues, window: QueryWindow, key: Key) -> Alert:
    exception = _exception_in(signature_in(window.groups[key]))
    return replace(alert_for(values, window, key, key), exception=exception)


def _first_ms(occurrences: list[Occurrence]) -> int:
    return min((each.group.first_ms for each in occurrences), default=0)


def _alert_after(waiting: WaitingError, values: RuleValues, window: QueryWindow) -> Alert:
    """Return the alert for a pattern that has waited. Its lines may have left a short window."""
    first = waiting.alert
    key = first.labels
    if waiting.since_ms == window.end_ms:
        return first
    alert = _alert_for(values, window, key) if key in window.groups else first
    missed_ms = max(0, window.start_ms - waiting.first_ms)
    waited = replace(first.shifts, later_ms=first.shifts.later_ms + missed_ms)
    return replace(alert, since_ms=window.end_ms, shifts=alert.shifts.joined(waited))


def _by_first_line(window: QueryWindow) -> list[tuple[Key, WindowGroup]]:
    groups = window.groups
    keys = sorted(groups, key=lambda key: (groups[key].first_ms, key))
    return [(key, groups[key]) for key in keys]
