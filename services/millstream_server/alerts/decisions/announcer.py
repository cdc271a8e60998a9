"""Turns the transitions of a rule's alerts into events, and decides which of them notify.

An alert is *announced* once its destinations are due to receive its firing. Suppose that a rule
with ``--by service`` fires for 50 services at once. All 50 enter the history, but only the 20 worst
are announced. The other 30 share one *overflow* alert: "Also firing for 30 more groups". If further
groups fire, the overflow is renewed at most once a minute. It resolves once each of its groups has
resolved, or has been announced separately.

A new pattern is news only once. The overflow therefore names its patterns, and none of them is
announced afterwards.

An announced alert that keeps firing can have *reminders*. They are no transitions, so they stay out
of the history. They have a limit of their own, so that they never hold back a new alert.
"""

import hashlib
from collections.abc import Callable, Collection, Iterator
from copy import copy

from msgspec.structs import replace

from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert, RuleState, Status, TransitionEvent
from millstream_server.alerts.decisions.wording import EXAMPLES_MAX, overflow_message, summary
from millstream_server.search.standing.windows.model import SAMPLES_MAX, Key

#: This many groups of a rule notify within ``ANNOUNCING_MS``. The rest share one notification.
ANNOUNCED_MAX = 20
ANNOUNCING_MS = 300_000
#: Further groups are reported at most this often.
SUMMARY_MS = 60_000
#: An overflow names this many patterns.
NAMED_MAX = 20
CHANGED = "The rule was changed"


class Announcer:
    """A destination receives the resolution of exactly those alerts whose firing it received."""

    def __init__(self, state: RuleState, events: list[TransitionEvent]) -> None:
        """The new events are appended to ``events``."""
        self._state = state
        self._events = events

    def alerts(self) -> Iterator[Alert]:
        """Yield the alerts of every role."""
        yield from self._state.alerts.values()
        yield from filter(None, (self._state.overflow, self._state.failure))

    def announced(self) -> Iterator[TransitionEvent]:
        """Yield the firing of each alert that the destinations know."""
        for alert in self.alerts():
            if alert.is_announced and self._state.rule.destinations:
                yield self.event(alert, "firing", alert.since_ms)

    def fire(self, alerts: Collection[Alert], now_ms: int) -> None:
        """Report new alerts, the worst first."""
        state = self._state
        for alert in self._worst_first(alerts):
            if not self._try_to_announce(alert, now_ms) and now_ms >= state.rule.muted_until_ms:
                others = [held for held in state.held if held.labels != alert.labels]
                state.held = self._worst_first([*others, copy(alert)])[:EXAMPLES_MAX]
            self._events.append(self.event(alert, "firing", now_ms))

    def resolve(self, alert: Alert, now_ms: int, reason: str = "") -> None:
        """Report the end of an alert, even during a mute."""
        self._events.append(self.event(alert, "resolved", now_ms, reason))

    def catch_up(self, now_ms: int) -> None:
        """Announce the alerts that a mute or the limit has held back."""
        state = self._state
        waiting = [alert for alert in state.alerts.values() if not alert.is_announced]
        if now_ms >= state.rule.muted_until_ms:
            due = [alert for alert in waiting if not self._is_reported(alert)]
            # The groups of an overflow wait until all of them fit, or they would page for hours.
            fits = state.overflow is None or len(due) <= self._allowance(now_ms)
            for alert in (
                *filter(None, [state.failure]),
                *(self._worst_first(due) if fits else ()),
            ):
                if not alert.is_announced and self._try_to_announce(alert, now_ms):
                    self._events.append(self.event(alert, "firing", now_ms))
            if state.overflow is None or now_ms >= state.summarized_ms + SUMMARY_MS:
                self._summarize(now_ms)
        else:
            state.held = []
        is_needed = state.held or any(not alert.is_announced for alert in waiting)
        if state.overflow is not None and not is_needed:
            state.overflow.count = 0
            self.resolve(state.overflow, now_ms)
            state.overflow = None

    def remind(self, now_ms: int, refresh: Callable[[Key, Alert], None] | None) -> None:
        """Send the reminders that are due. ``refresh`` first gives a group its newest lines."""
        state = self._state
        rule = self._state.rule
        if not rule.remind_ms or not rule.destinations or now_ms < rule.muted_until_ms:
            return
        due = [key for key, alert in state.alerts.items() if self._is_due(alert, now_ms)]
        due.sort(key=lambda key: (_notified_ms(state.alerts[key]), key))
        oldest_ms = now_ms - min(rule.remind_ms, ANNOUNCING_MS)
        recent_count = sum(alert.reminded_ms > oldest_ms for alert in state.alerts.values())
        for key in due[: max(0, ANNOUNCED_MAX - recent_count)]:
            if refresh is not None:
                refresh(key, state.alerts[key])
            self._remind_of(state.alerts[key], now_ms)
        if state.failure is not None and self._is_due(state.failure, now_ms):
            self._remind_of(state.failure, now_ms)
        if state.overflow is not None and self._is_due(state.overflow, now_ms):
            waiting = [alert for alert in state.alerts.values() if not alert.is_announced]
            if waiting:
                current = _overflow(rule, self._worst_first(waiting), state.overflow.since_ms)
                state.overflow = replace(current, is_announced=True)
                self._remind_of(state.overflow, now_ms)

    def readdress(self, rule: EvaluatedRule) -> None:
        """Replace the rule, and move its alerts to the new destinations. To Alertmanager, an alert
        with other labels is another alert."""
        state = self._state
        old = self._state.rule
        kept = set(old.destinations) & set(rule.destinations) if old.labels == rule.labels else ()
        self._notify_all("resolved", kept, rule.updated_ms, CHANGED)
        state.rule = rule
        if (old.labels, old.destinations) != (rule.labels, rule.destinations):
            state.revision_ms = rule.updated_ms
        self._notify_all("firing", kept, rule.updated_ms)

    def event(self, alert: Alert, status: Status, now_ms: int, reason: str = "") -> TransitionEvent:
        """Return the event for a transition. Its id is the same on every broker."""
        state = self._state
        rule = self._state.rule
        identity: tuple[object, ...]
        identity = rule.rule_id, state.revision_ms, alert.role, alert.labels, alert.since_ms, status
        if status == "firing" and alert.reminded_ms:
            identity += (alert.reminded_ms,)
        return TransitionEvent(
            id=hashlib.sha256(ascii(identity).encode()).hexdigest()[:32],
            rule=rule,
            alert=copy(alert),
            status=status,
            time_ms=max(now_ms, alert.since_ms),
            message=reason or summary(rule, alert, status),
            is_muted=now_ms < rule.muted_until_ms,
            destinations=rule.destinations if alert.is_announced else (),
        )

    def _worst_first(self, alerts: Collection[Alert]) -> list[Alert]:
        severity = self._state.rule.severity
        return sorted(alerts, key=lambda alert: (severity(alert).copy_negate(), alert.labels))

    def _is_reported(self, alert: Alert) -> bool:
        """True if an overflow has taken the place of the alert's own notification for good."""
        return alert.is_summarized and self._state.rule.kind == "new_pattern"

    def _is_due(self, alert: Alert, now_ms: int) -> bool:
        return alert.is_announced and now_ms - _notified_ms(alert) >= self._state.rule.remind_ms

    def _remind_of(self, alert: Alert, now_ms: int) -> None:
        alert.reminded_ms = now_ms
        event = self.event(alert, "firing", now_ms)
        self._events.append(replace(event, needs_history=False, is_reminder=True))

    def _summarize(self, now_ms: int) -> None:
        """Report the groups beyond the limit, if some are new. Alertmanager pages nobody for an
        updated summary, so the worst new group then notifies separately."""
        state = self._state
        firing = {alert.labels for alert in state.alerts.values()}
        waiting = [alert for alert in state.alerts.values() if not alert.is_announced]
        waiting += [alert for alert in state.held if alert.labels not in firing]
        old = [alert for alert in waiting if alert.is_summarized and not self._is_reported(alert)]
        new = self._worst_first([alert for alert in waiting if not alert.is_summarized])
        if not new:
            return
        state.summarized_ms = now_ms
        state.held = []
        if state.overflow is not None:
            worst = new.pop(0)
            self._announce(worst, now_ms)
            events = [self.event(worst, "firing", now_ms)]
            if worst.labels not in firing:
                ended = replace(worst, count=0, value=None)
                events.append(self.event(ended, "resolved", now_ms, "The group no longer fires"))
            self._events.extend(replace(event, needs_history=False) for event in events)
        for alert in new:
            alert.is_summarized = True
        if new:
            state.overflow = _overflow(state.rule, new + self._worst_first(old), now_ms)
            self.fire([state.overflow], now_ms)

    def _notify_all(
        self, status: Status, skipped: Collection[str], now_ms: int, reason: str = ""
    ) -> None:
        names = tuple(name for name in self._state.rule.destinations if name not in skipped)
        for alert in self.alerts():
            if names and alert.is_announced:
                event = self.event(alert, status, now_ms, reason)
                event.destinations = names
                event.needs_history = False
                self._events.append(event)

    def _try_to_announce(self, alert: Alert, now_ms: int) -> bool:
        if now_ms < self._state.rule.muted_until_ms:
            return False
        if alert.labels:
            if not self._allowance(now_ms):
                return False
            self._state.announced_ms.append(now_ms)
            self._state.held = [held for held in self._state.held if held.labels != alert.labels]
        self._announce(alert, now_ms)
        return True

    def _announce(self, alert: Alert, now_ms: int) -> None:
        alert.is_announced = True
        if self._state.rule.remind_ms:
            alert.announced_ms = now_ms

    def _allowance(self, now_ms: int) -> int:
        state = self._state
        oldest_ms = now_ms - ANNOUNCING_MS
        state.announced_ms = [time_ms for time_ms in state.announced_ms if time_ms > oldest_ms]
        return ANNOUNCED_MAX - len(state.announced_ms)


def _overflow(rule: EvaluatedRule, alerts: list[Alert], now_ms: int) -> Alert:
    overflow = Alert(
        role="overflow",
        since_ms=now_ms,
        count=sum(alert.count for alert in alerts),
        samples=alerts[0].samples,
        message=overflow_message(rule, alerts),
    )
    if rule.kind == "new_pattern":
        overflow.patterns = tuple(alert.labels for alert in alerts[:NAMED_MAX])
        overflow.samples = tuple(line for each in alerts[:SAMPLES_MAX] for line in each.samples[:1])
    return overflow


def _notified_ms(alert: Alert) -> int:
    return max(alert.since_ms, alert.announced_ms, alert.reminded_ms)
