"""Receives the tasks of a channel's queues, and holds their locks until they are settled."""

import os
import threading
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Mapping, Sequence

from millstream import Job, QueueConsumer
from millstream._errors import MillstreamError
from millstream._loggers import get_logger
from millstream.celery._settings import BrokerSettings
from millstream.shared.untraced import untraced

_log = get_logger("millstream.celery")
# The most tasks that wait here for the main loop. It matters if the prefetch count is unlimited.
_BATCH_MAX = 256
# No more tasks are requested while the waiting ones have this size.
_WAITING_BYTES_MAX = 8 * 1024 * 1024
_RETRY_S = 1.0
# How many accepted tasks are remembered. Only those since the start of an outage can return.
_ACCEPTED_MAX = 10_000
# How long a caller waits for the cluster to confirm outcomes.
_CONFIRM_TIMEOUT_S = 10.0
_Identity = tuple[str, int, int, int]


class _WaitingJobs:
    """The jobs that the main loop has not taken yet: by priority, and then by arrival."""

    def __init__(self, priorities: Mapping[str, int]) -> None:
        self._priorities = priorities
        self._by_step: dict[int, deque[Job]] = {
            step: deque() for step in sorted({0, *priorities.values()})
        }
        self._count = 0
        self._bytes = 0

    def free_count(self) -> int:
        """Return how many more jobs may wait."""
        is_full = self._count >= _BATCH_MAX or self._bytes >= _WAITING_BYTES_MAX
        return 0 if is_full else _BATCH_MAX - self._count

    def add(self, job: Job) -> None:
        """Add a job that has arrived."""
        self._by_step[self._priorities.get(job.topic, 0)].append(job)
        self._count += 1
        self._bytes += _size_of(job)

    def pop(self, topics: Collection[str] | None = None) -> Job | None:
        """Remove and return the next job, of all topics or of some. None: there is none."""
        for jobs in self._by_step.values():
            for job in jobs:
                if topics is None or job.topic in topics:
                    jobs.remove(job)
                    self._count -= 1
                    self._bytes -= _size_of(job)
                    return job
        return None


class Receiver:
    """A member of the share group, with a thread that keeps the prefetch count filled.

    The SDK renews the locks in its own thread, so they do not depend on Celery's main loop. A
    receiver also outlives its channel: after ``retire``, it closes when its last task is settled.
    A running task therefore keeps its lock, and can be acknowledged, after Celery has reconnected.
    """

    def __init__(
        self,
        settings: BrokerSettings,
        topics: Sequence[str],
        prefetch_count: int | None,
        wake: Callable[[], None],
        priorities: Mapping[str, int] | None = None,
    ) -> None:
        """Without a ``prefetch_count``, tasks arrive only through ``fetch``."""
        self._consumer = QueueConsumer(
            topics,
            group=settings.namespace,
            priorities=priorities,
            max_processing_time=None,
            config=settings.timed_client if prefetch_count is None else settings.client,
            **settings.queue,
        )
        untraced(self._consumer)
        self._wake = wake
        self._pid = os.getpid()
        # Its lock is reentrant, as Celery's signal handler for a cold shutdown requires.
        self._changed = threading.Condition()
        self._prefetch_count = prefetch_count
        self._waiting = _WaitingJobs(priorities or {})
        # The number of tasks that are not settled, including those in ``_waiting``.
        self._held = 0
        self._accepted: OrderedDict[_Identity, None] = OrderedDict()
        self._is_retired = False
        self._failure: MillstreamError | None = None
        self._thread = threading.Thread(target=self._run, name="celery-receiver", daemon=True)
        self._thread.start()

    def set_prefetch_count(self, count: int) -> None:
        """Limit the number of tasks that are not settled. Zero: no limit."""
        with self._changed:
            self._prefetch_count = count
            self._changed.notify()

    def fetch(self, timeout_s: float) -> Job | None:
        """Ask the cluster for one task, and return it like ``take``."""
        self._add(self._consumer.receive(1, timeout_s))
        return self.take()

    def take(self, topics: Collection[str] | None = None) -> Job | None:
        """Return the next task, of all topics or of some, or None.

        Raises the error that has stopped the receiver.
        """
        with self._changed:
            if self._failure is not None:
                raise self._failure
            if not self._waiting.free_count():
                self._changed.notify()
            while (job := self._waiting.pop(topics)) is not None:
                if job.attempt > 1 and _identity(job) in self._accepted:
                    self.settle(job.accept)  # The first acceptance came after the lock had expired.
                elif job.lock_lost:
                    self.settle(job.give_back)  # After an outage, another worker may have it.
                else:
                    return job
            return None

    def accept(self, job: Job) -> None:
        """Accept a job, and any later delivery of it. Pass this to ``settle``."""
        with self._changed:
            self._accepted[_identity(job)] = None
            if len(self._accepted) > _ACCEPTED_MAX:
                self._accepted.popitem(last=False)
        job.accept()

    def settle(self, outcome: Callable[[], None]) -> None:
        """Call a method of a job that ``take`` has returned, such as ``accept``. Thread-safe."""
        if os.getpid() != self._pid:
            return  # The task belongs to the parent of this forked process.
        outcome()
        with self._changed:
            self._held -= 1
            self._changed.notify()

    def confirm(self) -> None:
        """Wait until the cluster has confirmed all outcomes so far, or log why it has not."""
        try:
            self._consumer.flush(_CONFIRM_TIMEOUT_S)
        except MillstreamError as error:
            if not self._is_retired:
                _log.warning("an acknowledgement is not confirmed yet: %s", error)

    def retire(self) -> None:
        """Stop receiving, and give back the tasks that ``take`` has not returned."""
        if os.getpid() != self._pid:
            return
        with self._changed:
            self._is_retired = True
            self._give_back_waiting()
            self._changed.notify()
        self._consumer.stop()

    @property
    def is_closed(self) -> bool:
        """True once the receiver has left its group."""
        return not self._thread.is_alive()

    def wait_closed(self) -> None:
        """Wait until a retired receiver has sent its last outcomes, unless it holds a task."""
        if not self._held:
            self._thread.join(_CONFIRM_TIMEOUT_S)

    def _give_back_waiting(self) -> None:
        while (job := self._waiting.pop()) is not None:
            self.settle(job.give_back)

    def _run(self) -> None:
        while count := self._wait_for_room():
            try:
                self._add(self._consumer.receive(count))
            except MillstreamError as error:
                if self._is_retired:
                    break
                _log.warning("cannot receive tasks: %s", error)
                with self._changed:
                    self._changed.wait_for(lambda: self._is_retired, _RETRY_S)
                if not error.retriable:
                    self._failure = error
                    self._wake()
                    break
        with self._changed:
            self._changed.wait_for(lambda: self._is_retired and not self._held)
        self._consumer.close()

    def _wait_for_room(self) -> int:
        """Return how many tasks to ask for, or zero if the receiver is retired."""
        with self._changed:
            while not self._is_retired:
                count = 0 if self._prefetch_count is None else self._waiting.free_count()
                if self._prefetch_count:
                    count = min(count, self._prefetch_count - self._held)
                if count > 0:
                    return count
                self._changed.wait()
            return 0

    def _add(self, jobs: Sequence[Job]) -> None:
        with self._changed:
            self._held += len(jobs)
            for job in jobs:
                self._waiting.add(job)
            if self._is_retired:
                self._give_back_waiting()
        if jobs:
            self._wake()


def _size_of(job: Job) -> int:
    size = len(job.value or b"")
    for _, value in job.headers:
        size += len(value or b"")
    return size


def _identity(job: Job) -> _Identity:
    """The timestamp distinguishes the records of a topic that was recreated."""
    return job.topic, job.partition, job.offset, job.timestamp_ms
