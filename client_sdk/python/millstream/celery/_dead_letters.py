"""Finds the dead letters of a worker's queues, so that each is reported once as a failed task.

Only the server knows of every dead letter: if a worker is killed in a task's last attempt, the lock
expires while no worker is present. The workers therefore read the dead-letter topics. They do so as
members of their own share group, which gives each letter to one worker, stores the progress, and
needs no further permission. This progress is separate from that of ``millstream queue retry``.

Dead letters are rare. A worker only watches the end offsets of their topics, and joins the group
while a letter is not reported. A topic without dead letters thus never becomes part of the queue.
"""

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from celery import bootsteps

from millstream import Admin, Job, OffsetSpec, QueueConsumer, QueueInfo, TopicPartition
from millstream._client.clock import Real
from millstream._errors import UnknownGroupError
from millstream._loggers import get_logger
from millstream.celery._settings import BrokerSettings
from millstream.celery._task_failures import header_of, report_failure
from millstream.record import queue_headers
from millstream.shared.untraced import untraced

_log = get_logger("millstream.celery")
# These times and the size are arbitrary.
_POLL_S = 2.0
_RETRY_S = 10.0
_IDLE_S = 1.0
_STOP_TIMEOUT_S = 10.0
_LETTERS_AT_ONCE = 20
# How long a worker may miss that an operator has chosen another dead-letter topic, or that a topic
# without workers has a dead letter.
_ROUTES_STALE_S = 60.0
# Older letters are from before an upgrade, and their callbacks would only surprise.
_AGE_MS_MAX = 7 * 86_400_000

_Offsets = Mapping[TopicPartition, int]


class DeadLetterReports(bootsteps.StartStopStep):
    """Runs a ``DeadLetterWatch`` from a worker's first connection until its shutdown."""

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self._watch: DeadLetterWatch | None = None
        self._channel: Any = None

    def start(self, consumer: Any) -> None:
        """Follow the queues of a new connection."""
        self._channel = consumer.task_consumer.channel
        if self._watch is not None:
            return
        watch = self._watch = DeadLetterWatch(
            consumer.connection.transport.broker.settings,
            lambda: self._channel.task_topics,
            lambda letter: report_failure(consumer, letter),
        )

        def run() -> None:
            consumer.app.set_current()
            watch.run()

        threading.Thread(target=run, name="celery-dead-letters", daemon=True).start()

    def shutdown(self, _consumer: Any) -> None:
        """Finish the current report."""
        if self._watch is not None:
            self._watch.stop()


class _Reported(NamedTuple):
    """All dead letters of ``task_topics`` were reported when their topics ended at ``ends``."""

    task_topics: frozenset[str]
    ends: _Offsets
    stale_at: float


class DeadLetterWatch:
    """Calls ``report`` with each dead letter of the ``task_topics`` that no worker has reported."""

    def __init__(
        self,
        settings: BrokerSettings,
        task_topics: Callable[[], frozenset[str]],
        report: Callable[[Job], None],
    ) -> None:
        self._settings = settings
        self._task_topics = task_topics
        self._report = report
        self._reported: _Reported | None = None
        self._stopped = threading.Event()
        self._is_member = threading.Lock()

    def run(self) -> None:
        """Watch until ``stop`` is called."""
        admin = Admin(self._settings.client)
        is_failing = False
        while not self._stopped.wait(_RETRY_S if is_failing else _POLL_S):
            try:
                self.check(admin)
                is_failing = False
            except Exception as error:  # noqa: BLE001 - also the errors of any result backend
                if not (is_failing or self._stopped.is_set()):
                    _log.warning("cannot report dead letters as failed, and will retry: %r", error)
                is_failing = True
        admin.close()

    def stop(self) -> None:
        """Wait until the worker holds no letter, which another worker would report again."""
        self._stopped.set()
        if self._is_member.acquire(timeout=_STOP_TIMEOUT_S):
            self._is_member.release()

    def check(self, admin: Admin) -> None:
        """Report the new dead letters. Raises MillstreamError, or the error of ``report``."""
        task_topics = self._task_topics()
        reported, self._reported = self._reported, None
        if (
            reported is not None
            and reported.task_topics == task_topics
            and Real.monotonic() < reported.stale_at
            and _end_offsets(admin, reported.ends) == reported.ends
        ):
            self._reported = reported
            return
        try:
            queue = admin.describe_queue(self._settings.namespace)
        except UnknownGroupError:  # The worker has not joined it yet.
            return
        finished = finished_offsets(queue, task_topics | _without_workers(queue))
        ends = _end_offsets(admin, finished)
        if topics := {place.topic for place, end in ends.items() if end > finished[place]}:
            self._report_all(admin, sorted(topics))
            return
        # The worker's first request for a topic sets its dead-letter topic.
        has_routes = task_topics <= queue.dead_letter_topics.keys()
        stale_at = Real.monotonic() + (_ROUTES_STALE_S if has_routes else _RETRY_S)
        self._reported = _Reported(task_topics, ends, stale_at)

    def _report_all(self, admin: Admin, topics: list[str]) -> None:
        group = self._settings.namespace
        with (
            self._is_member,
            QueueConsumer(
                topics,
                group=group,
                dead_letters=None,
                max_processing_time=None,
                config=self._settings.client,
            ) as member,
        ):
            untraced(member)
            while not self._stopped.is_set() and (
                letters := member.receive(_LETTERS_AT_ONCE, _IDLE_S)
            ):
                try:
                    self._report_each(letters, member, admin.describe_queue(group))
                finally:
                    for letter in letters:
                        letter.give_back()  # Only a letter's first outcome counts.

    def _report_each(self, letters: list[Job], member: QueueConsumer, queue: QueueInfo) -> None:
        retried = _retried_offsets(queue)
        for letter in letters:
            if self._stopped.is_set() or letter.lock_lost:
                return
            is_waiting = (
                header_of(letter, queue_headers.GROUP) == queue.group_id
                and letter.offset >= retried.get(TopicPartition(letter.topic, letter.partition), 0)
                and time.time() * 1000 - letter.timestamp_ms < _AGE_MS_MAX
            )
            if is_waiting:
                self._report(letter)
            letter.accept()
            if is_waiting:
                member.flush()


def _without_workers(queue: QueueInfo) -> set[str]:
    """Return the topics with waiting dead letters that no worker reads. A task may have killed the
    last worker of its topic, and an autoscaler starts none for an empty topic."""
    waiting = {backlog.topic for backlog in queue.dead_letter_backlogs if backlog.waiting}
    read = {topic for member in queue.members for topic in member.topics}
    return {topic for topic, name in queue.dead_letter_topics.items() if name in waiting} - read


def finished_offsets(queue: QueueInfo, task_topics: frozenset[str]) -> _Offsets:
    """Return, for each partition with dead letters of these topics, the offset below which the
    workers have nothing to do."""
    topics = {queue.dead_letter_topics.get(topic) for topic in task_topics}
    offsets = {place: at for place, at in _retried_offsets(queue).items() if place.topic in topics}
    for partition in queue.partitions:
        if partition.topic in topics:
            offsets[TopicPartition(partition.topic, partition.partition)] = partition.start_offset
    return offsets


def _retried_offsets(queue: QueueInfo) -> _Offsets:
    """Return the offsets below which an operator has retried or discarded the dead letters."""
    return {
        TopicPartition(backlog.topic, partition): offset
        for backlog in queue.dead_letter_backlogs
        for partition, offset in enumerate(backlog.next_offsets)
    }


def _end_offsets(admin: Admin, partitions: Iterable[TopicPartition]) -> _Offsets:
    if not (wanted := dict.fromkeys(partitions, OffsetSpec.latest())):
        return {}
    return {place: found.offset or 0 for place, found in admin.list_offsets(wanted).items()}
