"""Extends a Celery worker, which knows what the transport cannot: whether a task has started.

Celery expects a broker to deliver all unacknowledged tasks again when a connection closes. At a
shutdown or a reconnect, it therefore forgets the tasks that it has prefetched, and lets the running
ones finish. Here a lock is renewed until its task is settled. ``TaskLocks`` gives back exactly the
forgotten tasks, so that they start elsewhere at once and the others run only once.

A task with a custom strategy, as in celery-batches, reaches the pool without Celery's knowledge. It
keeps its lock until it is acknowledged, or until the pool has stopped.
"""

import weakref
from collections.abc import Callable, Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any

from celery import Celery, bootsteps, signals
from celery.exceptions import Reject
from celery.worker import state
from celery.worker.consumer import Gossip, Mingle

from millstream.celery import _dead_letter_errors as errors
from millstream.celery._channel import Channel
from millstream.celery._dead_letters import DeadLetterReports
from millstream.celery._messages import TaskMessage
from millstream.celery._pools import PoolWatch, watch_pool
from millstream.celery._private_names import check_private_consumer_names, check_private_names
from millstream.celery._revoked_tasks import RevokedTasks

_DEFAULT_STRATEGY = "celery.worker.strategy:default"
# Stands for the request of a message whose strategy has not announced one.
_UNKNOWN_REQUEST = SimpleNamespace(id=None)


def extend(app: Celery) -> None:
    """Add the steps to the application's worker."""
    check_private_consumer_names()
    app.steps["consumer"].update([TaskLocks, RevokedTasks, DeadLetterReports])
    # Celery enables these only for the transports that it knows to support broadcasts.
    Mingle.compatible_transports.add("millstream")
    Gossip.compatible_transports.add("millstream")


class TaskLocks(bootsteps.StartStopStep):
    """Settles the tasks that Celery abandons. It starts and stops with each connection."""

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self._pool: PoolWatch | None = None
        # The current channel, and earlier ones whose tasks are still running.
        self._channels: list[Channel] = []
        # Celery defers acknowledgements to its event loop, which does not run during a task of the
        # solo pool or a warm shutdown. Those of this transport are thread-safe and need no loop.
        deferring = "call_soon_ack" if hasattr(consumer, "call_soon_ack") else "call_soon"
        setattr(consumer, deferring, _call_now)
        create_handler = consumer.create_task_handler
        consumer.create_task_handler = lambda: partial(_handle_message, create_handler())

    def start(self, consumer: Any) -> None:
        """Begin to watch the tasks of a new connection."""
        if self._pool is None:
            check_private_names(consumer.pool)
            self._pool = watch_pool(consumer.pool, _drop_if_lock_lost)
            signals.task_failure.connect(self._on_failure)
            signals.task_received.connect(self._on_received, sender=consumer)
        running = [channel for channel in self._channels if channel.unsettled]
        self._channels = [*running, consumer.task_consumer.channel]

    def _on_received(self, request: Any, **_: Any) -> None:
        message = request.message
        if isinstance(message, TaskMessage) and self._pool is not None:
            message.request = request
            message.has_custom_strategy = request.task.Strategy != _DEFAULT_STRATEGY
            # Without acks_late, a task must not run again after it has killed its worker. The
            # acknowledgement of a prefork pool is sent by the parent process, which survives.
            message.confirms_ack = self._pool.runs_tasks_in_worker and not request.task.acks_late
            # Celery calls this method just before it passes the task to the pool.
            request.revoked = partial(_must_not_start, weakref.ref(request))
            for name in ("on_failure", "on_timeout"):
                setattr(request, name, partial(_handle_or_reject, weakref.ref(request), name))

    def _on_failure(self, task_id: str, exception: BaseException, **_: Any) -> None:
        if isinstance(exception, Reject):
            for message, request in self._unsettled():
                if request.id == task_id:
                    message.reject_reason = str(exception.reason or "")

    def stop(self, consumer: Any) -> None:
        """Give back the tasks that will not start. Celery has just forgotten them."""
        if self._pool is None:
            return
        if consumer.task_consumer is not None:
            consumer.task_consumer.cancel()  # Otherwise this worker would receive them again.
        for message, request in self._unsettled():
            if message.has_custom_strategy:
                continue
            if request._already_cancelled:
                message.release("the worker cancelled the task")
            elif self._pool.withdraw(request):
                message.give_back()
                _cancel_eta(consumer, request)

    def shutdown(self, consumer: Any) -> None:
        """Release the tasks that a cold shutdown has interrupted. The pool has stopped."""
        self.stop(consumer)
        if self._pool is not None:
            self._pool.wait_for_survivors()
        for message, _ in self._unsettled():
            if message.has_custom_strategy and not _is_cold_shutdown():
                message.give_back()  # All tasks that had started have finished.
            else:
                message.release("the worker shut down while the task was running")
        for channel in self._channels:
            channel.wait_for_outcomes()

    def _unsettled(self) -> Iterator[tuple[TaskMessage, Any]]:
        for channel in self._channels:
            for message in list(channel.unsettled.values()):
                if (request := message.request) is not None:
                    yield message, request


def _handle_message(handle: Callable[[Any], object], message: Any) -> None:
    """Pass a message to its task's strategy, and note whether that keeps it to itself."""
    handle(message)
    if not isinstance(message, TaskMessage) or message.is_settled:
        return
    if message.request is None:
        message.request = _UNKNOWN_REQUEST
        message.has_custom_strategy = True
    elif message.has_custom_strategy and message.request in state.reserved_requests:
        message.has_custom_strategy = False  # It only wraps the default strategy.


def _is_cold_shutdown() -> bool:
    """The flag is an exit code, which may be zero."""
    return state.should_terminate is not None and state.should_terminate is not False


def _must_not_start(reference: Callable[[], Any]) -> bool:
    request = reference()
    return _drop_if_lock_lost(request) or bool(type(request).revoked(request))


def _handle_or_reject(reference: Callable[[], Any], name: str, *args: Any, **options: Any) -> None:
    """Run a request's handler of a failure, and make the task a dead letter if the handler raises.

    That happens while the result backend is down. Celery then never settles the task, and its lock
    would be renewed forever.
    """
    request = reference()
    if name == "on_timeout":
        _note_timeout(request.message, *args, **options)
    else:
        _note_failure(request.message, *args, **options)
    try:
        getattr(type(request), name)(request, *args, **options)
    except Exception as error:
        request.message.reject_reason = f"{errors.NOT_RECORDED}: {error!r}"
        request.message.on_reject(requeue=False)
        raise


def _note_timeout(message: TaskMessage, soft: bool = False, *_: Any, **__: Any) -> None:
    if not soft:
        message.requeue_error = errors.TIMED_OUT


def _note_failure(message: TaskMessage, exc_info: Any = None, *_: Any, **__: Any) -> None:
    """From version 5.7 on, Celery reports a ``Reject``, and its signal replaces this reason."""
    exception = getattr(exc_info, "exception", None)
    exception = getattr(exception, "exc", exception)  # It may be wrapped with its traceback.
    if isinstance(exception, Reject):
        reason = f": {exception.reason}" if exception.reason else ""
        message.reject_reason = errors.RAISED_REJECT + reason


def _drop_if_lock_lost(request: Any) -> bool:
    """Forget a task that is about to start, and return True, if another worker may have it."""
    message = request.message
    if not (isinstance(message, TaskMessage) and message.lock_lost):
        return False
    state.task_ready(request)
    message.give_back()
    return True


def _call_now(function: Callable[..., object], *args: Any, **options: Any) -> None:
    function(*args, **options)


def _cancel_eta(consumer: Any, request: Any) -> None:
    """Remove the timer of a task that arrived before its ETA. Celery 5.5 would still run it."""
    if request.eta is not None:
        for scheduled in list(consumer.timer.queue):
            if any(argument is request for argument in scheduled.entry.args):
                scheduled.entry.cancel()
