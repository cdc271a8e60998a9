"""``AsyncQueueConsumer``: processes the jobs of a queue on an event loop."""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import Any, Self

from millstream._client.config import QueueConsumerConfig
from millstream._client.durations import Duration
from millstream._client.exit_timeout import exit_timeout
from millstream._client.value_types import V
from millstream._consumer.arguments import milliseconds
from millstream._errors import MillstreamError
from millstream._handlers.checks import JOB_HANDLERS, is_async
from millstream._handlers.retries import check_count
from millstream._queue.base import BaseQueueConsumer
from millstream._queue.job import Job
from millstream._queue.task_workers import TaskWorkers
from millstream.transport.shielding import shield


class _ApplicationLoop:
    """The event loop of the application, to which its async ``token_callback`` may be tied."""

    loop: asyncio.AbstractEventLoop

    async def call[T](self, function: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Await the function on that loop, from another loop."""
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(function(), self.loop))


class AsyncQueueConsumer(BaseQueueConsumer[V]):
    """A worker of a queue. Any number of workers share the records of the same partitions.

    ::

        async with AsyncQueueConsumer("emails", group="senders") as queue:
            await queue.process(send_email, concurrency=100)

    Every job runs at least once. The consumer renews the locks of its jobs on a thread of its own,
    so they survive a handler that blocks the event loop.
    """

    _closing: "asyncio.Task[None] | None" = None

    def _adapt(self, settings: QueueConsumerConfig) -> QueueConsumerConfig:
        self._application = _ApplicationLoop()
        callback = settings.token_callback
        if callback is None or not is_async(callback):
            return settings
        return replace(settings, token_callback=partial(self._application.call, callback))

    def _submit[T](self, coroutine: Coroutine[Any, Any, T]) -> "asyncio.Future[T]":
        """Run a coroutine of the session. Channels from ``open_channel`` need the caller's loop."""
        self._application.loop = asyncio.get_running_loop()
        if self._has_own_channels:
            return asyncio.wrap_future(self._thread.submit(coroutine))
        return asyncio.ensure_future(coroutine)

    async def start(self) -> None:
        """Connect, and create or configure the queue. ``async with`` and the first call do so too.

        Raises PermissionDeniedError, InvalidConfigError, and UnavailableError or TimedOutError
        after default.api.timeout.ms.
        """
        await self._submit(self._session.start())

    async def process(
        self,
        handler: Callable[[Job[V]], object],
        *,
        concurrency: int = 1,
        shutdown_timeout: Duration = "25s",
        handle_signals: bool = True,
    ) -> None:
        """Await ``handler`` for each job, until ``stop`` is called or a signal arrives.

        This works like ``QueueConsumer.process``, with ``concurrency`` tasks. A plain function runs
        in threads instead. A handler is cancelled after ``max_processing_time``, after
        ``shutdown_timeout``, and when this call is cancelled. Its job is then released.
        """
        JOB_HANDLERS.check(handler, may_be_async=True)
        workers = TaskWorkers(
            self._session, handler, self._deserializers, concurrency, shutdown_timeout
        )
        await self.start()
        await workers.run(self._submit, handle_signals=handle_signals)

    async def receive(self, max_records: int = 1, timeout: float | None = None) -> list[Job[V]]:
        """Wait for jobs, and return up to ``max_records``, or none after ``timeout`` seconds.

        Give each job an outcome, such as ``job.accept()``. Its lock is renewed until then. A
        cancelled call loses no job.
        """
        check_count("max_records", max_records)
        deadline_ms = self._deadline_ms(timeout)
        wait = self._session.wait_for_jobs
        while await self._submit(wait(max_records, self._time_left_ms(deadline_ms))):
            if (jobs := self._take(max_records)) or self._time_left_ms(deadline_ms) == 0:
                return jobs
        return []

    async def flush(self, timeout: float | None = None) -> None:
        """Wait until the outcomes so far are replicated. Raises TimedOutError after ``timeout``
        seconds. A job whose outcome came too late then has ``lock_lost`` set."""
        await self._submit(self._session.flush(milliseconds(timeout)))

    async def close(self, timeout: float | None = None) -> None:
        """Report all outcomes, release the unfinished jobs, leave the group, and disconnect.

        ``timeout`` is in seconds, and defaults to request.timeout.ms. It is safe to call this more
        than once. To let running handlers finish, call ``stop`` instead. The consumer continues to
        close if this call is cancelled.
        """
        loop = asyncio.get_running_loop()
        if self._closing is None and not self._session.is_closed:
            self._closing = loop.create_task(self._close(milliseconds(timeout)))
        if (closing := self._closing) and not closing.done() and closing.get_loop() is loop:
            # Closing cancels the handlers, and the caller may be one of them.
            await shield(closing)

    async def _close(self, timeout_ms: int | None) -> None:
        try:
            await self._submit(self._session.close(timeout_ms))
        except MillstreamError:
            pass  # The process has forked.
        finally:
            self._thread.stop()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close(exit_timeout(error))
