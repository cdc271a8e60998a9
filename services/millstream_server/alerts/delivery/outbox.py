"""Decides which of a destination's notifications to send next, and when to drop one.

The notifications of an alert are sent in order. Backoff delays only retries, which take turns, so
a message that always fails does not delay other alerts. Times are monotonic.

A failed attempt is *unconfirmed* if the receiver may have the message nevertheless, as after a
timeout. Retrying it like an outage would flood a receiver that works, and would keep the resolution
from it. So such retries are few and far apart, and they end when the alert has a newer message.
A new firing waits for no such retry at all.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from millstream.shared.wording import counted
from millstream_server.alerts.delivery.failures import DeliveryFailure
from millstream_server.alerts.delivery.group_timers import HOLD_MS_MAX
from millstream_server.alerts.delivery.payloads.notification import Notification

PENDING_MAX = 1000
AGE_MS_MAX = 24 * 3_600_000
REJECTIONS_MAX = 3
#: How long the status reports a dropped notification.
DROP_REPORT_MS = 3_600_000
#: The least pause after each unconfirmed attempt but the last.
UNCONFIRMED_PAUSES_MS = (0, 15_000, 120_000, 600_000, 3_600_000, 6 * 3_600_000)
#: After this many unconfirmed attempts, a message no longer delays the next one of its alert.
BLOCKING_ATTEMPTS_MAX = 3


class RetryPauses(Protocol):
    """The pauses between retries."""

    def next_ms(self) -> float:
        """Return the pause after a failure."""

    def reset(self) -> None:
        """Start again with the shortest pause."""


class DeliveryOutcome(msgspec.Struct, frozen=True):
    """The end of a delivery. With an error, the notification was dropped."""

    destination: str
    notification: Notification
    error: str = ""


class DeliveryStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a destination. The totals begin when a node becomes the evaluator."""

    destination: str
    pending: int
    delivered: int
    failed_attempts: int
    dropped: int
    #: Empty if deliveries work.
    error: str
    #: Wall time.
    failing_since_ms: int | None


class _DeliveryProblem(msgspec.Struct, frozen=True, order=True):
    since_ms: int
    reason: str


class _PendingNotification(msgspec.Struct):
    notification: Notification
    alert_id: str
    added_ms: int
    is_in_flight: bool = False
    rejections: int = 0
    unconfirmed_attempts: int = 0
    not_before_ms: int = 0
    #: The recipients of an e-mail who have it already.
    reached: frozenset[str] = frozenset()
    #: The number of this entry's last failure among all failures of the outbox, or 0.
    failure_number: int = 0
    problem: _DeliveryProblem | None = None


class NotificationOutbox:
    """The pending notifications of a destination. Each ends in exactly one ``DeliveryOutcome``."""

    def __init__(self, destination: str, pauses: RetryPauses) -> None:
        self._destination = destination
        self._pauses = pauses
        self._entries: dict[str, _PendingNotification] = {}
        self._retry_at_ms = 0
        self._throttled_until_ms = 0
        self._delivered = 0
        self._failed_attempts = 0
        self._dropped = 0
        # When each of the recent firings was delivered, by alert id.
        self._fired_ms: dict[str, int] = {}
        self._last_drop: _DeliveryProblem | None = None
        self._refresh_problem: _DeliveryProblem | None = None

    def add(self, notification: Notification, now_ms: int) -> list[DeliveryOutcome]:
        """Queue a notification. A full outbox drops its oldest, so the latest states arrive."""
        if notification.id in self._entries:
            return []
        entry = _PendingNotification(notification, notification.alert_id, now_ms)
        earlier = next(iter(self._entries_of(entry.alert_id)), None)
        if earlier and _gives_way(earlier, [entry]) and not earlier.is_in_flight:
            self._entries[notification.id] = entry
            return [self._drop_unconfirmed(earlier, now_ms)]
        if earlier and notification.is_reminder:
            # Reminders must not pile up during an outage, and push the firings out.
            return [DeliveryOutcome(self._destination, notification)]
        self._entries[notification.id] = entry
        if len(self._entries) <= PENDING_MAX:
            return []
        oldest = next(entry for entry in self._entries.values() if not entry.is_in_flight)
        return [self._drop(oldest, f"more than {PENDING_MAX:,} were pending", now_ms)]

    def pending_alerts(self) -> set[str]:
        """Return the ids of the alerts that have a pending notification."""
        return {entry.alert_id for entry in self._entries.values()}

    def has_resolution(self) -> bool:
        """Return True if a resolution is pending."""
        return any(entry.notification.status == "resolved" for entry in self._entries.values())

    def reached(self, notification_id: str) -> frozenset[str]:
        """Return the recipients who must not get a pending e-mail again."""
        return self._entries[notification_id].reached

    def throttle(self, until_ms: int) -> None:
        """Send nothing before this time."""
        self._throttled_until_ms = max(self._throttled_until_ms, until_ms)

    def is_throttled(self, now_ms: int) -> bool:
        """Return True while the destination has asked for a pause."""
        return now_ms < self._throttled_until_ms

    def take(
        self, count_max: int, now_ms: int, hold_ms_of: Callable[[Notification], int] | None = None
    ) -> list[Notification]:
        """Return one retry or several first attempts. Call ``finish`` for each of them.

        ``hold_ms_of`` returns the least time between a firing and the resolution that it is given.
        A resolution that another firing follows is never held."""
        self._fired_ms = {
            key: ms for key, ms in self._fired_ms.items() if now_ms - ms < HOLD_MS_MAX
        }
        if self.is_throttled(now_ms):
            return []
        oldest: dict[str, _PendingNotification] = {}
        for entry in self._entries.values():
            oldest.setdefault(entry.alert_id, entry)
        ready = [
            entry
            for entry in oldest.values()
            if not entry.is_in_flight and now_ms >= entry.not_before_ms
        ]
        if hold_ms_of is not None:
            counts = Counter(entry.alert_id for entry in self._entries.values())
            ready = [
                entry
                for entry in ready
                if counts[entry.alert_id] > 1 or not self._is_early(entry, hold_ms_of, now_ms)
            ]
        failed = [entry for entry in ready if entry.problem]
        if failed and now_ms >= self._retry_at_ms:
            taken = [min(failed, key=lambda entry: entry.failure_number)]
        else:
            taken = [entry for entry in ready if not entry.problem][:count_max]
        for entry in taken:
            entry.is_in_flight = True
        return [_message_of(entry) for entry in taken]

    def finish(
        self, notification_id: str, failure: DeliveryFailure | None, now_ms: int
    ) -> list[DeliveryOutcome]:
        """Record the result of an attempt."""
        entry = self._entries[notification_id]
        if failure is None:
            del self._entries[notification_id]
            if _is_new_firing(entry.notification):
                self._fired_ms[entry.alert_id] = now_ms
            self._delivered += 1
            self._retry_at_ms = 0
            self._pauses.reset()
            for waiting in self._entries.values():
                if not waiting.reached:  # its failures were probably an outage, which has ended
                    waiting.not_before_ms = 0
            return [DeliveryOutcome(self._destination, entry.notification)]
        # Attempts that fail together increase the pause only once.
        if now_ms >= self._retry_at_ms:
            self._retry_at_ms = now_ms + round(self._pauses.next_ms())
        entry.is_in_flight = False
        entry.problem = self._fail(entry.problem, failure, now_ms)
        entry.failure_number = self._failed_attempts
        entry.rejections += failure.is_rejection
        entry.reached |= failure.reached
        if entry.rejections >= REJECTIONS_MAX or now_ms - entry.added_ms >= AGE_MS_MAX:
            return [self._drop(entry, failure.reason, now_ms)]
        # Like a duplicate, one deferred recipient must not keep the resolution from the others.
        if failure.may_have_arrived or entry.reached:
            entry.unconfirmed_attempts += 1
            later = self._entries_of(entry.alert_id)[1:]
            is_last = entry.unconfirmed_attempts > len(UNCONFIRMED_PAUSES_MS)
            is_hopeless = (
                failure.is_persistent and entry.unconfirmed_attempts >= BLOCKING_ATTEMPTS_MAX
            )
            if is_last or is_hopeless or _gives_way(entry, later):
                return [self._drop_unconfirmed(entry, now_ms)]
            entry.not_before_ms = now_ms + UNCONFIRMED_PAUSES_MS[entry.unconfirmed_attempts - 1]
        return []

    def finish_refresh(self, failure: DeliveryFailure | None, now_ms: int) -> None:
        """Record the result of refreshing an Alertmanager's alerts."""
        self._refresh_problem = (
            self._fail(self._refresh_problem, failure, now_ms) if failure else None
        )

    def retry_now(self) -> None:
        """End all pauses, because the destination was changed."""
        self._retry_at_ms = 0
        self._throttled_until_ms = 0
        self._pauses.reset()
        for entry in self._entries.values():
            entry.not_before_ms = 0
            entry.unconfirmed_attempts = 0

    def drop_all(self, reason: str, now_ms: int) -> list[DeliveryOutcome]:
        """Drop the pending notifications."""
        return [self._drop(entry, reason, now_ms) for entry in list(self._entries.values())]

    def status(self, now_ms: int, wall_ms: int) -> DeliveryStatus:
        """Return the totals, and the problem that has lasted longest."""
        problems = [self._refresh_problem, *(entry.problem for entry in self._entries.values())]
        problem = min(filter(None, problems), default=None)
        if self._last_drop and now_ms - self._last_drop.since_ms < DROP_REPORT_MS:
            problem = problem or self._last_drop
        return DeliveryStatus(
            destination=self._destination,
            pending=len(self._entries),
            delivered=self._delivered,
            failed_attempts=self._failed_attempts,
            dropped=self._dropped,
            error=problem.reason if problem else "",
            failing_since_ms=wall_ms - (now_ms - problem.since_ms) if problem else None,
        )

    def _entries_of(self, alert_id: str) -> list[_PendingNotification]:
        return [entry for entry in self._entries.values() if entry.alert_id == alert_id]

    def _is_early(
        self, entry: _PendingNotification, hold_ms_of: Callable[[Notification], int], now_ms: int
    ) -> bool:
        resolution = entry.notification
        if resolution.status == "firing":
            return False
        # The firing may have been delivered long ago, or by the previous evaluator.
        estimate_ms = entry.added_ms - (resolution.at_ms - resolution.started_ms)
        return now_ms - self._fired_ms.get(entry.alert_id, estimate_ms) < hold_ms_of(resolution)

    def _fail(
        self, earlier: _DeliveryProblem | None, failure: DeliveryFailure, now_ms: int
    ) -> _DeliveryProblem:
        self._failed_attempts += 1
        self.throttle(now_ms + failure.retry_after_ms)
        return _DeliveryProblem(earlier.since_ms if earlier else now_ms, failure.reason)

    def _drop_unconfirmed(self, entry: _PendingNotification, now_ms: int) -> DeliveryOutcome:
        assert entry.problem is not None
        reason = entry.problem.reason
        if not entry.reached:
            reason += f"; {counted(entry.unconfirmed_attempts, 'attempt')} may have arrived"
        return self._drop(entry, reason, now_ms)

    def _drop(self, entry: _PendingNotification, reason: str, now_ms: int) -> DeliveryOutcome:
        if entry.reached:
            reason += "; the other recipients have it"
        del self._entries[entry.notification.id]
        self._dropped += 1
        self._last_drop = _DeliveryProblem(now_ms, f"a notification was dropped: {reason}")
        return DeliveryOutcome(self._destination, entry.notification, reason)


def _gives_way(entry: _PendingNotification, waiting: Sequence[_PendingNotification]) -> bool:
    """True if an entry should be dropped for the sake of the later entries of its alert."""
    if any(_is_new_firing(each.notification) for each in waiting):
        return entry.unconfirmed_attempts > 0
    return bool(waiting) and entry.unconfirmed_attempts >= BLOCKING_ATTEMPTS_MAX


def _is_new_firing(notification: Notification) -> bool:
    return notification.status == "firing" and not notification.is_reminder


def _message_of(entry: _PendingNotification) -> Notification:
    """The last attempt after rejections omits the parts that a size limit or a content filter most
    likely objects to, so that a line cannot suppress its own alert."""
    if entry.rejections < REJECTIONS_MAX - 1:
        return entry.notification
    return msgspec.structs.replace(
        entry.notification, samples=(), consequences=(), patterns=(), link=""
    )
