"""Delivers notifications in the background, with one task for each destination.

A broker that freezes just before it writes a request can still send it later, with its original id.
Receivers can recognize that duplicate, and ``refreshes`` repairs its effect on an Alertmanager.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from random import Random

import msgspec
import structlog

from millstream.shared.backoff import Backoff
from millstream_server.alerts.delivery.failures import DeliveryFailure
from millstream_server.alerts.delivery.group_timers import GroupTimers
from millstream_server.alerts.delivery.outbox import (
    DeliveryOutcome,
    DeliveryStatus,
    NotificationOutbox,
)
from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS
from millstream_server.alerts.delivery.payloads.notification import Destination, Notification
from millstream_server.alerts.delivery.refreshes import RefreshSchedule
from millstream_server.alerts.delivery.sender import NotificationSender
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()
_BACKOFF_MS = 1000, 30_000
#: How often a task checks whether a retry is due, and whether its destination has changed.
_POLL_S = 0.5
_TIMERS_AGE_MS_MAX = 300_000


class _DestinationQueue(msgspec.Struct):
    outbox: NotificationOutbox
    refreshes: RefreshSchedule = msgspec.field(default_factory=RefreshSchedule)
    has_work: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    logged_reason: str = ""
    timers: GroupTimers = GroupTimers()
    timers_expire_ms: int = 0


class NotificationDispatcher:
    """The deliveries of one evaluator's term. Runs on the event loop."""

    def __init__(
        self,
        destination_of: Callable[[str], Destination | None],
        on_outcome: Callable[[DeliveryOutcome], None],
        clock: Clock,
        random: Random,
        ca_file: str = "",
        is_leader: Callable[[], bool] = lambda: True,
    ) -> None:
        """Nothing is sent while ``is_leader`` is false, so that a node that was frozen or isolated
        does not retry a firing after its successor has sent the resolution."""
        self._is_leader = is_leader
        self._destination_of = destination_of
        self._on_outcome = on_outcome
        self._clock = clock
        self._random = random
        self._sender = NotificationSender(ca_file, is_leader)
        self._queues: dict[str, _DestinationQueue] = {}
        self._tasks = BackgroundTasks()

    def send(self, destination: str, notification: Notification) -> None:
        """Queue a notification, unless its id is already queued."""
        known = self._destination_of(destination)
        if notification.is_reminder and known and not DESTINATION_KINDS[known.kind].takes_reminders:
            self._on_outcome(DeliveryOutcome(destination, notification))
            return
        queue = self._queue_of(destination)
        now_ms = self._clock.monotonic_ms()
        if self._needs_refreshes(destination):
            queue.refreshes.note(notification, now_ms)
        self._report(queue.outbox.add(notification, now_ms))
        queue.has_work.set()

    def refresh(self, firing: Iterable[tuple[str, Notification]]) -> None:
        """Plan the periodic refreshes, given all firing alerts and their destinations.

        Call this after each fenced write. With a timer instead, a deposed evaluator would fire
        the alerts that its successor has resolved."""
        alerts: dict[str, list[Notification]] = defaultdict(list)
        for name, notification in firing:
            alerts[name].append(notification)
        now_ms = self._clock.monotonic_ms()
        for name in filter(self._needs_refreshes, alerts.keys() | self._queues.keys()):
            queue = self._queue_of(name)
            queue.refreshes.plan(alerts[name], queue.outbox.pending_alerts(), now_ms)
            queue.has_work.set()

    def statuses(self) -> list[DeliveryStatus]:
        """Return the status of each destination that has been used."""
        now_ms = self._clock.monotonic_ms()
        wall_ms = self._clock.wall_ms()
        return [self._queues[name].outbox.status(now_ms, wall_ms) for name in sorted(self._queues)]

    async def close(self) -> None:
        """Stop without further outcomes. The next evaluator sends the pending notifications."""
        await self._tasks.stop()

    def _needs_refreshes(self, name: str) -> bool:
        destination = self._destination_of(name)
        return destination is not None and DESTINATION_KINDS[destination.kind].needs_refreshes

    def _queue_of(self, name: str) -> _DestinationQueue:
        if name not in self._queues:
            self._queues[name] = _DestinationQueue(
                NotificationOutbox(name, Backoff(*_BACKOFF_MS, self._random))
            )
            self._tasks.start("alert-delivery", partial(self._serve, name))
        return self._queues[name]

    async def _serve(self, name: str) -> None:
        queue = self._queues[name]
        previous = None
        while (destination := self._destination_of(name)) is not None:
            if destination != previous:
                previous = destination
                queue.outbox.retry_now()
                queue.timers_expire_ms = 0
            queue.has_work.clear()
            has_sent = self._is_leader() and (
                await self._send(destination, queue) or await self._refresh(destination, queue)
            )
            if not has_sent:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_POLL_S):
                        await queue.has_work.wait()
        now_ms = self._clock.monotonic_ms()
        self._report(queue.outbox.drop_all("the destination was deleted", now_ms))
        del self._queues[name]

    async def _send(self, destination: Destination, queue: _DestinationQueue) -> bool:
        """Send the next notifications. Returns False if none is due."""
        kind = DESTINATION_KINDS[destination.kind]

        async def attempt(batch: list[Notification]) -> None:
            failure = await self._post(destination, queue, batch, queue.outbox.reached(batch[0].id))
            if failure and kind.ignores_duplicates:
                failure = msgspec.structs.replace(failure, may_have_arrived=False)
            now_ms = self._clock.monotonic_ms()
            queue.outbox.throttle(now_ms + kind.request_pause_ms)
            for sent in batch:
                self._report(queue.outbox.finish(sent.id, failure, now_ms))

        hold_ms_of = None
        if kind.needs_delayed_resolutions and queue.outbox.has_resolution():
            hold_ms_of = await self._holds(destination, queue)
        batch_size = kind.notifications_per_request_max
        count_max = batch_size * kind.concurrent_requests_max
        due = queue.outbox.take(count_max, self._clock.monotonic_ms(), hold_ms_of)
        if due:
            batches = [due[start : start + batch_size] for start in range(0, len(due), batch_size)]
            await asyncio.gather(*map(attempt, batches))
        return bool(due)

    async def _holds(
        self, destination: Destination, queue: _DestinationQueue
    ) -> Callable[[Notification], int]:
        """Return the time for which an Alertmanager must know the firing of each resolution.
        Routes usually group by ``alertname``, so the alerts of one rule may share a group."""
        if self._clock.monotonic_ms() >= queue.timers_expire_ms:
            queue.timers = await self._sender.read_timers(destination)
            queue.timers_expire_ms = self._clock.monotonic_ms() + _TIMERS_AGE_MS_MAX
        shared = queue.refreshes.rules_with_several_alerts()
        return lambda resolution: queue.timers.hold_ms(joins_group=resolution.rule in shared)

    async def _refresh(self, destination: Destination, queue: _DestinationQueue) -> bool:
        """Send the next refreshes. Returns False if none is due."""
        now_ms = self._clock.monotonic_ms()
        kind = DESTINATION_KINDS[destination.kind]
        if not kind.needs_refreshes or queue.refreshes.is_unneeded:
            queue.outbox.finish_refresh(None, now_ms)
            return False
        if queue.outbox.is_throttled(now_ms):
            return False
        due = queue.refreshes.take(kind.notifications_per_request_max)
        if due:
            failure = await self._post(destination, queue, due)
            queue.outbox.finish_refresh(failure, self._clock.monotonic_ms())
        return bool(due)

    async def _post(
        self,
        destination: Destination,
        queue: _DestinationQueue,
        batch: list[Notification],
        reached: frozenset[str] = frozenset(),
    ) -> DeliveryFailure | None:
        failure = await self._sender.post(destination, batch, self._clock.wall_ms(), reached)
        reason = failure.reason if failure else ""
        if reason != queue.logged_reason:
            queue.logged_reason = reason
            if reason:
                _log.warning("alert delivery failed", destination=destination.name, reason=reason)
            else:
                _log.info("alert delivery recovered", destination=destination.name)
        return failure

    def _report(self, outcomes: list[DeliveryOutcome]) -> None:
        for outcome in outcomes:
            if outcome.error:
                _log.error(
                    "notification dropped",
                    destination=outcome.destination,
                    rule=outcome.notification.rule,
                    reason=outcome.error,
                )
            self._on_outcome(outcome)
