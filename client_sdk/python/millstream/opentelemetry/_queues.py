"""Gives each attempt of a job a span, from the moment when a worker takes it until its outcome."""

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from inspect import iscoroutine
from typing import Any

from opentelemetry import context, trace

from millstream._handlers.checks import is_async
from millstream._queue.job import Job, Outcome, RetryJob
from millstream.opentelemetry import _spans
from millstream.opentelemetry._processing import LoopContext, start_processing
from millstream.opentelemetry._spans import Function, Wrappers, is_traced
from millstream.record.queue_headers import NOT_BEFORE
from millstream.shared.untraced import is_untraced, untraced
from millstream.v1 import queue_service_pb2 as pb

_OUTCOMES = {
    pb.ACKNOWLEDGE_TYPE_ACCEPT: "accepted",
    pb.ACKNOWLEDGE_TYPE_RELEASE: "released",
    pb.ACKNOWLEDGE_TYPE_REJECT: "rejected",
    pb.ACKNOWLEDGE_TYPE_GIVE_BACK: "given_back",
}


class Attempt:
    """The span of one delivery of a job. Any thread may end it, and only the first does."""

    def __init__(self, job: Job, group: str, attempts_max: int) -> None:
        attributes = {
            _spans.DELIVERY_COUNT: job.attempt,
            "messaging.millstream.wait_ms": max(0, time.time_ns() // 1_000_000 - _due_ms(job)),
        }
        self.context = start_processing(job, group, attributes)
        self.error: BaseException | None = None
        self._open = [trace.get_current_span(self.context)]
        self._outcome: Outcome | None = None
        self._is_running = False
        self._is_last = job.attempt >= attempts_max

    @contextmanager
    def running(self) -> Iterator[None]:
        """Make the span current, and keep it open even if the block gives the job its outcome."""
        was_running, self._is_running = self._is_running, True
        token = context.attach(self.context)
        try:
            yield
        except BaseException as error:
            self.error = error
            raise
        finally:
            context.detach(token)
            self._is_running = was_running
            if self._outcome is not None:
                self.finish(self._outcome)

    def finish(self, outcome: Outcome) -> None:
        """Note the job's outcome, and end the span unless the handler is still running."""
        self._outcome = outcome
        if not self._is_running:
            self.end(outcome)

    def end(self, outcome: Outcome) -> None:
        """End the span. It fails after a rejection, and after any error but a granted retry."""
        error, self.error = self.error, None  # Its traceback refers to the job.
        try:
            span = self._open.pop()
        except IndexError:
            return
        span.set_attribute("messaging.millstream.outcome", _OUTCOMES[outcome.type])
        is_retried = outcome.type == pb.ACKNOWLEDGE_TYPE_RELEASE and not self._is_last
        if is_retried and isinstance(error, RetryJob):  # The application wants it, as after a 429.
            span.set_attribute(_spans.RETRY_REASON, outcome.error)
        elif error is not None:
            _spans.set_raised(span, error)
        elif outcome.error or outcome.type == pb.ACKNOWLEDGE_TYPE_REJECT:
            _spans.set_failed(span, _OUTCOMES[outcome.type], outcome.error)
        span.end()


def _due_ms(job: Job) -> int:
    """Return when a job could first have been delivered."""
    with suppress(ValueError):  # Any producer may write the header.
        return max(job.timestamp_ms, int(dict(job.headers).get(NOT_BEFORE) or 0))
    return job.timestamp_ms


def _attempt_of(job: Job) -> Attempt | None:
    return getattr(job, "_traced_attempt", None)


@contextmanager
def _running(job: Job) -> Iterator[None]:
    if (attempt := _attempt_of(job)) is None:
        yield
    else:
        with attempt.running():
            yield


class _ReceivedJobs(list[Job]):
    """The result of ``receive``. In a loop over it, the span of each job is current in turn."""

    def __iter__(self) -> Iterator[Job]:
        for job in super().__iter__():
            attempt = _attempt_of(job)
            current = LoopContext(context.get_current() if attempt is None else attempt.context)
            try:
                yield job
            finally:
                current.leave()


# ---- the start of an attempt


def _take(take: Function) -> Function:
    def wrapper(member: Any, now_ms: int) -> Any:
        job = take(member, now_ms)
        if job is not None and is_traced(member):
            job._traced_attempt = Attempt(job, member._arguments.group, member.attempts_max)
        return job

    return wrapper


def _receive(take: Function) -> Function:
    def wrapper(consumer: Any, max_records: int) -> Any:
        if is_untraced(consumer):
            untraced(consumer._session.member)
            return take(consumer, max_records)
        return _ReceivedJobs(take(consumer, max_records))

    return wrapper


# ---- the handlers of ``process``


def _run_threads(run: Function) -> Function:
    def wrapper(workers: Any, *arguments: Any, **options: Any) -> Any:
        handler = workers._handler

        def handle(job: Job) -> Any:
            with _running(job):
                return handler(job)

        workers._handler = handle
        return run(workers, *arguments, **options)

    return wrapper


def _run_tasks(run: Function) -> Function:
    def wrapper(workers: Any, *arguments: Any, **options: Any) -> Any:
        # A plain function runs in a thread, which gets a copy of the task's context.
        name = "_handler" if is_async(workers._handler) else "_call_in_thread"
        handler = getattr(workers, name)

        async def handle(job: Job) -> Any:
            with _running(job):
                result = await handler(job)
                while iscoroutine(result):
                    result = await result
                return result

        setattr(workers, name, handle)
        return run(workers, *arguments, **options)

    return wrapper


def _raised(raised: Function) -> Function:
    """Put the worker's log line about an exception under the span."""

    def wrapper(workers: Any, job: Job, error: BaseException) -> None:
        with _running(job):
            raised(workers, job, error)

    return wrapper


# ---- outcomes


def _note_error(job: Job, error: object) -> None:
    """Note the exception that the application passes, or else the one that it is handling."""
    cause = error if isinstance(error, BaseException) else sys.exception()
    if cause is not None and job._outcome is None and (attempt := _attempt_of(job)):
        attempt.error = cause


def _release(release: Function) -> Function:
    def wrapper(job: Job, delay: Any = None, error: object = "") -> None:
        _note_error(job, error)
        release(job, delay, error)

    return wrapper


def _reject(reject: Function) -> Function:
    def wrapper(job: Job, error: object = "") -> None:
        _note_error(job, error)
        reject(job, error)

    return wrapper


def _finish(finish: Function) -> Function:
    def wrapper(job: Job, outcome: Outcome) -> None:
        finish(job, outcome)
        if (attempt := _attempt_of(job)) is not None:
            attempt.finish(job._outcome or outcome)

    return wrapper


def _give_up(give_up: Function) -> Function:
    """End the span of a job that has run for too long, because its handler may never return."""

    def wrapper(member: Any, job: Job, outcome: Outcome) -> None:
        give_up(member, job, outcome)
        if (attempt := _attempt_of(job)) is not None:
            attempt.end(outcome)

    return wrapper


WRAPPERS: Wrappers = {
    "millstream._queue.base": {
        "BaseQueueConsumer._take": _receive,
        "Job.release": _release,
        "Job.reject": _reject,
        "Job._finish": _finish,
    },
    "millstream._queue.member": {"QueueMember.take": _take, "QueueMember._give_up": _give_up},
    "millstream._queue.workers": {"WorkerPool._raised": _raised},
    "millstream._queue.thread_workers": {"ThreadWorkers.run": _run_threads},
    "millstream._queue.task_workers": {"TaskWorkers.run": _run_tasks},
}
