"""``QueueConsumer``: processes the jobs of a queue, blocking the calling thread."""

from collections.abc import Callable
from types import TracebackType
from typing import Self

from millstream._client.durations import Duration
from millstream._client.exit_timeout import exit_timeout
from millstream._client.value_types import V
from millstream._consumer.arguments import milliseconds
from millstream._handlers.checks import JOB_HANDLERS
from millstream._handlers.retries import check_count
from millstream._queue.base import BaseQueueConsumer
from millstream._queue.job import Job
from millstream._queue.thread_workers import ThreadWorkers


class QueueConsumer(BaseQueueConsumer[V]):
    """A worker of a queue. Any number of workers share the records of the same partitions.

    ::

        with QueueConsumer("emails", group="senders") as queue:
            queue.process(send_email, concurrency=8)

    Every job runs at least once. The consumer is thread-safe, and renews the locks of its jobs on
    a thread of its own.
    """

    def start(self) -> None:
        """Connect, and create or configure the queue. ``with`` and the first call do this too.

        Raises PermissionDeniedError, InvalidConfigError, and UnavailableError or TimedOutError
        after default.api.timeout.ms.
        """
        self._thread.run(self._session.start())

    def process(
        self,
        handler: Callable[[Job[V]], object],
        *,
        concurrency: int = 1,
        shutdown_timeout: Duration = "25s",
        handle_signals: bool = True,
    ) -> None:
        """Call ``handler`` for each job, until ``stop`` is called or a signal arrives.

        A job is accepted when the handler returns, and retried if it raises an exception; see also
        ``RejectJob`` and ``RetryJob``. With a ``concurrency`` of 1, the handler runs in the calling
        thread, and otherwise in that many threads. Outages are retried without a limit. Errors that
        no retry fixes, such as PermissionDeniedError, are raised, and so is a handler's SystemExit.

        In the main thread, SIGTERM and Ctrl-C act like ``stop``, unless the program has its own
        handlers for them. Running jobs then have ``shutdown_timeout`` to finish, or until a second
        signal. After that they are released, and the consumer leaves the group. A job that is
        interrupted in its last attempt gets that attempt again.
        """
        JOB_HANDLERS.check(handler, may_be_async=False)
        workers = ThreadWorkers(
            self._session, handler, self._deserializers, concurrency, shutdown_timeout
        )
        self.start()
        workers.run(self._thread, handle_signals=handle_signals)

    def receive(self, max_records: int = 1, timeout: float | None = None) -> list[Job[V]]:
        """Wait for jobs, and return up to ``max_records``, or none after ``timeout`` seconds.

        Give each job an outcome, such as ``job.accept()``. Its lock is renewed until then.
        """
        check_count("max_records", max_records)
        deadline_ms = self._deadline_ms(timeout)
        wait = self._session.wait_for_jobs
        while self._thread.run(wait(max_records, self._time_left_ms(deadline_ms))):
            if (jobs := self._take(max_records)) or self._time_left_ms(deadline_ms) == 0:
                return jobs
        return []

    def flush(self, timeout: float | None = None) -> None:
        """Wait until the outcomes so far are replicated. Raises TimedOutError after ``timeout``
        seconds. A job whose outcome came too late then has ``lock_lost`` set."""
        self._thread.run(self._session.flush(milliseconds(timeout)))

    def close(self, timeout: float | None = None) -> None:
        """Report all outcomes, release the unfinished jobs, leave the group, and disconnect.

        ``timeout`` is in seconds, and defaults to request.timeout.ms. It is safe to call this more
        than once, and every call waits. To let running handlers finish, call ``stop`` instead.
        """
        session, timeout_ms = self._session, milliseconds(timeout)
        self._thread.end(session.close(timeout_ms), lambda: session.wait_until_closed(timeout_ms))

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close(exit_timeout(error))
