"""Runs the handler of an asyncio consumer in tasks on the application's event loop."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from inspect import isawaitable, iscoroutine
from typing import Any

from millstream._handlers.checks import is_async
from millstream._handlers.signals import Interrupted, on_stop_signals
from millstream._handlers.threads import HandlerThreads
from millstream._producer.handler_sends import HandlerSends, collected_sends
from millstream._queue.handlers import deserialize
from millstream._queue.job import Job
from millstream._queue.workers import WorkerPool

#: Runs a coroutine on the session's event loop.
Submit = Callable[[Coroutine[Any, Any, None]], "asyncio.Future[None]"]

# How often a worker whose handler never suspends yields to the application's other tasks.
_YIELD_MS = 10
# How long cancelled handlers may take to clean up.
_CLEAN_UP_S = 5.0


class TaskWorkers(WorkerPool):
    """The tasks of one ``AsyncQueueConsumer.process`` call."""

    async def run(self, submit: Submit, *, handle_signals: bool) -> None:
        """Process jobs until the consumer is stopped. A cancellation also cancels the handlers."""
        self._loop = asyncio.get_running_loop()
        self._wakes: asyncio.Queue[None] = asyncio.Queue()
        self._running: list[Job | None] = [None] * self.concurrency
        self._tasks: list[asyncio.Task[None]] = []
        self._yield_at_ms = 0
        # A plain function would block the event loop, so it runs in threads.
        self._threads = None if is_async(self._handler) else HandlerThreads(self._handler)
        with on_stop_signals(self._on_signal, enabled=handle_signals):
            supplying = submit(self._session.supply(self))
            self._tasks = [asyncio.create_task(self._work(n)) for n in range(self.concurrency)]
            try:
                await asyncio.wait((supplying,))
            except asyncio.CancelledError:
                if not supplying.done():
                    self._session.stop(hurry=True)
                    await asyncio.wait((supplying,))
                raise
            finally:
                self._has_ended = True
                self._cancel_all()
                if self._threads is not None:
                    self._threads.close()
                await asyncio.wait(self._tasks, timeout=_CLEAN_UP_S)
        self._raise_error()
        supplying.result()

    async def _work(self, number: int) -> None:
        while not self._has_ended:
            try:
                await self._wakes.get()
                self._busy.add(number)
                with collected_sends() as sends:
                    await self._run_ready_jobs(number, sends)
            except asyncio.CancelledError:
                # Only `process` may end a worker, but a handler can cancel its own task.
                _uncancel(self._tasks[number])
                self._wake_tasks()
            finally:
                self._busy.discard(number)
                self._session.outbox.notify()

    async def _run_ready_jobs(self, number: int, sends: HandlerSends) -> None:
        session, deserializers, running = self._session, self._deserializers, self._running
        take, now_ms = session.member.take, session.now_ms
        handler = self._handler if self._threads is None else self._call_in_thread
        while not (session.is_stopping or self._has_ended):
            started_ms = now_ms()
            if started_ms >= self._yield_at_ms and session.member.ready:
                await asyncio.sleep(0)
                self._yield_at_ms = now_ms() + _YIELD_MS
                if session.is_stopping or self._has_ended:
                    return
                started_ms = now_ms()
            job = running[number] = take(started_ms)
            if job is None:
                return
            try:
                if deserializers is not None:
                    deserialize(job, deserializers)
                result = await handler(job)
                while result is not None and iscoroutine(result):
                    result = await result
            except GeneratorExit:  # The event loop was closed.
                raise
            except BaseException as error:  # noqa: BLE001 - SystemExit is raised by `process`
                sends.places.clear()
                self._raised(job, error)
                _uncancel(self._tasks[number])
            else:
                if result is None and not sends.places:
                    job.accept()
                else:
                    self._returned(job, result, sends)
            running[number] = None
            self._jobs += 1
            self._busy_ms += now_ms() - started_ms

    async def _call_in_thread(self, job: Job) -> object:
        assert self._threads is not None
        result = await self._threads.call(job)
        return await result if isawaitable(result) else result

    def _interrupt(self) -> None:
        task = asyncio.current_task(self._loop)
        if task in self._tasks and self._running[self._tasks.index(task)] is not None:
            raise Interrupted

    def _wake_tasks(self) -> None:
        for _ in range(self._workers_to_wake(self._wakes.qsize())):
            self._wakes.put_nowait(None)

    def _cancel_job(self, job: Job) -> None:
        # A thread would continue, while its job would count as finished and could start again.
        if self._threads is None and job in self._running:
            self._tasks[self._running.index(job)].cancel()

    def _cancel_all(self) -> None:
        for task in self._tasks:
            if not task.cancelling():
                task.cancel()

    # ---- called by the session

    def wake(self) -> None:
        """Wake a task for each ready job."""
        self._call_soon(self._wake_tasks)

    def cancel(self, job: Job) -> None:
        """Cancel the handler of this job."""
        self._call_soon(lambda: self._cancel_job(job))

    def end(self) -> None:
        """Cancel all tasks."""
        self._has_ended = True
        self._call_soon(self._cancel_all)

    def _call_soon(self, function: Callable[[], None]) -> None:
        with suppress(RuntimeError):  # The application's loop is closed.
            self._loop.call_soon_threadsafe(function)


def _uncancel(task: "asyncio.Task[None]") -> None:
    while task.cancelling():
        task.uncancel()
