"""Runs the handler of a blocking consumer: in the calling thread, or in several threads."""

import threading
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from queue import Empty

from millstream._client.loop_thread import SIGNALS_S, LoopThread
from millstream._errors import ForkedError
from millstream._handlers.signals import Interrupted, on_stop_signals
from millstream._producer.handler_sends import HandlerSends, collected_sends
from millstream._queue.handlers import deserialize
from millstream._queue.job import Job
from millstream._queue.workers import WorkerPool
from millstream._threads import SimpleQueue


class ThreadWorkers(WorkerPool):
    """The threads of one ``QueueConsumer.process`` call."""

    def run(self, thread: LoopThread, *, handle_signals: bool) -> None:
        """Process jobs until the consumer is stopped."""
        self._session_thread = thread
        self._threads: list[threading.Thread] = []
        self._wakes: SimpleQueue[None] = SimpleQueue()
        # True while the calling thread is in the handler.
        self._may_interrupt = False
        with on_stop_signals(self._on_signal, enabled=handle_signals):
            supplying = thread.submit(self._session.supply(self))
            try:
                if self.concurrency == 1:
                    self._work(0)
                else:
                    self._start_threads()
            except BaseException as error:  # noqa: BLE001 - raised after the shutdown
                self._stop_with(error)
            self._wait_for(supplying)
        for number, worker in enumerate(self._threads):
            if number not in self._busy:
                worker.join(SIGNALS_S)
        self._raise_error()
        if supplying.done():
            supplying.result()

    @property
    def _has_session(self) -> bool:
        """False after ``close``, and in a child that a handler has forked."""
        thread = self._session_thread
        return thread.is_running and not isinstance(thread.refusal, ForkedError)

    def _start_threads(self) -> None:
        for number in range(self.concurrency):
            # As daemons, handlers that exceed the shutdown timeout do not keep the program alive.
            worker = threading.Thread(
                target=copy_context().run,
                args=(self._work, number),
                name=f"millstream-worker-{number}",
                daemon=True,
            )
            worker.start()
            self._threads.append(worker)

    def _wait_for(self, supplying: "Future[None]") -> None:
        """Wait for the shutdown. The application's own signal handlers may raise exceptions."""
        done: SimpleQueue[object] = SimpleQueue()
        supplying.add_done_callback(done.put)
        while self._has_session and not supplying.done():
            try:
                with suppress(Empty):
                    done.get(timeout=SIGNALS_S)
            except BaseException as error:  # noqa: BLE001 - raised after the shutdown
                if self._error is not None:
                    self._session.stop(hurry=True)
                self._stop_with(error)

    def _work(self, number: int) -> None:
        is_caller = self.concurrency == 1
        while self._has_session and not self._has_ended:
            try:
                self._wakes.get(timeout=SIGNALS_S if is_caller else None)
            except Empty:
                continue
            try:
                self._busy.add(number)
                with collected_sends() as sends:
                    self._run_ready_jobs(is_caller, sends)
            finally:
                self._busy.discard(number)
                self._session.outbox.notify()

    def _run_ready_jobs(self, is_caller: bool, sends: HandlerSends) -> None:
        session, handler, deserializers = self._session, self._handler, self._deserializers
        take, now_ms = session.member.take, session.now_ms
        while not (session.is_stopping or self._has_ended):
            started_ms = now_ms()
            job = take(started_ms)
            if job is None:
                return
            try:
                try:
                    self._may_interrupt = is_caller
                    if deserializers is not None:
                        deserialize(job, deserializers)
                    result = handler(job)
                finally:
                    self._may_interrupt = False
            except BaseException as error:  # noqa: BLE001 - SystemExit is raised by `process`
                sends.places.clear()
                self._raised(job, error)
            else:
                if result is None and not sends.places:
                    job.accept()
                else:
                    self._returned(job, result, sends)
            elapsed_ms = now_ms() - started_ms
            self._jobs += 1
            self._busy_ms += elapsed_ms

    def _interrupt(self) -> None:
        if self._may_interrupt:
            self._may_interrupt = False
            raise Interrupted

    # ---- called by the session

    def wake(self) -> None:
        """Wake a thread for each ready job."""
        for _ in range(self._workers_to_wake(self._wakes.qsize())):
            self._wakes.put(None)

    def cancel(self, job: Job) -> None:
        """Do nothing, because a thread cannot be interrupted safely."""

    def end(self) -> None:
        """Let the threads exit. After a signal, interrupt a handler in the main thread."""
        self._has_ended = True
        for _ in range(self.concurrency):
            self._wakes.put(None)
        if self._may_interrupt:
            self._signals.repeat()
