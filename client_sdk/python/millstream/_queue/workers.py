"""The base class of the threads and the tasks that run handlers."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any

from millstream._client.durations import Duration, duration_ms
from millstream._errors import MillstreamError
from millstream._fetch.decode import Deserializers
from millstream._handlers.checks import JOB_HANDLERS
from millstream._handlers.retries import check_count
from millstream._handlers.signals import Interrupted, ReceivedSignals
from millstream._producer.handler_sends import HandlerSends
from millstream._queue.handlers import fail
from millstream._queue.job import Job
from millstream._queue.session import QueueSession


class WorkerPool(ABC):
    """The workers of one ``process`` call. Each takes jobs until none is ready, and then waits."""

    def __init__(
        self,
        session: QueueSession,
        handler: Callable[[Job], Any],
        deserializers: Deserializers,
        concurrency: int,
        shutdown_timeout: Duration,
    ) -> None:
        self.concurrency = check_count("concurrency", concurrency)
        self.shutdown_ms = duration_ms("shutdown_timeout", shutdown_timeout)
        self._session = session
        self._handler = handler
        self._deserializers = deserializers if any(deserializers) else None
        # The numbers of the workers that are not waiting.
        self._busy: set[int] = set()
        # The jobs whose handlers have returned, but whose records are not acknowledged yet.
        self._sending: set[Job] = set()
        # Totals for the prefetch. An update that is lost between threads does no harm.
        self._jobs = self._jobs_seen = 0
        self._busy_ms = self._busy_ms_seen = 0
        self._has_ended = False
        self._signals = ReceivedSignals()
        # The exception that `process` raises once the other jobs have finished.
        self._error: BaseException | None = None

    @property
    def busy(self) -> int:
        """The number of workers that are not waiting for a job."""
        return len(self._busy)

    @property
    def sending(self) -> int:
        """The number of jobs that only wait for the records that their handlers have sent."""
        return len(self._sending)

    def take_times(self) -> tuple[int, int]:
        """Return the number of jobs finished since the last call, and their milliseconds."""
        jobs = max(0, self._jobs - self._jobs_seen)
        busy_ms = max(0, self._busy_ms - self._busy_ms_seen)
        self._jobs_seen += jobs
        self._busy_ms_seen += busy_ms
        return jobs, busy_ms

    def _workers_to_wake(self, woken: int) -> int:
        return min(len(self._session.member.ready), self.concurrency) - woken

    def _on_signal(self, number: int) -> None:
        is_repeated = self._signals.has_any
        if not self._signals.add(number, self._session.now_ms(), is_overdue=self._has_ended):
            return
        self._session.stop(hurry=is_repeated)
        if is_repeated:
            self._interrupt()

    @abstractmethod
    def _interrupt(self) -> None:
        """Raise Interrupted if the signal has arrived in the middle of a handler."""

    def _stop_with(self, error: BaseException) -> None:
        self._error = self._error or error
        if not self._has_ended:
            self._session.stop()

    def _returned(self, job: Job, result: object, sends: HandlerSends) -> None:
        """Finish a job whose handler has returned something, or has sent records. The worker does
        not wait for them, so that the records of consecutive jobs share their batches."""
        if result is None or (error := JOB_HANDLERS.unfinished_work(result)) is None:
            if sends.places:
                self._sending.add(job)
                sends.when_done(partial(self._sent, job))
            else:
                job.accept()
        else:
            sends.places.clear()
            self._stop_with(error)
            job.give_back()

    def _sent(self, job: Job, error: MillstreamError | None) -> None:
        """Finish a job whose records are done. This may run in a producer's thread."""
        if error is None:
            job.accept()
        else:
            fail(job, error, self._session.member.attempts_max)
        self._sending.discard(job)
        if not self._sending:
            self._session.outbox.notify()

    def _raised(self, job: Job, error: BaseException) -> None:
        """Finish a job whose handler has raised an exception."""
        if isinstance(error, Interrupted):
            job._finish(self._session.member.outcome_at_shutdown(job))
            return
        if isinstance(error, SystemExit | KeyboardInterrupt):
            self._stop_with(error)
        fail(job, error, self._session.member.attempts_max)

    def _raise_error(self) -> None:
        if self._error is not None:
            raise self._error
