"""Keeps a worker from running a task that was revoked while it waited on the server."""

from collections.abc import Callable
from functools import partial, wraps
from typing import Any

from celery import bootsteps
from celery.worker import state
from celery.worker.control import Panel

from millstream._client.clock import Real
from millstream._loggers import get_logger
from millstream.celery._messages import TaskMessage
from millstream.celery._revocation_reader import RevocationReader
from millstream.celery._revocations import COMMANDS, keys_of_command, keys_of_task

_log = get_logger("millstream.celery")
# A due task looks again after half of the time that it has waited, within these limits.
_PAUSE_S_MIN = 0.002
_PAUSE_S_MAX = 0.5
# While the reader is stalled, a due task is released with a delay, so that other tasks can run.
_PATIENCE_S = 1.0
_POSTPONED_S = 300.0


class RevokedTasks(bootsteps.StartStopStep):
    """Compares each task with a countdown or an ETA with the stored revocations when it is due.

    The task first waits until the worker has read all revocations up to that moment. Other tasks
    are not affected.
    """

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self._consumer = consumer
        self._reader: RevocationReader | None = None
        self._has_warned = False
        # Celery's timer calls one of these with each due task, the second if it has a rate limit.
        for name in ("apply_eta_task", "_limit_post_eta"):
            setattr(consumer, name, partial(self._on_due, getattr(consumer, name)))
        for command in COMMANDS:
            Panel.data[command] = self._storing(command, Panel.data[command])

    def start(self, consumer: Any) -> None:
        """Create the reader at the first connection."""
        if self._reader is None:
            self._reader = RevocationReader(consumer.connection.transport.broker.settings)

    def shutdown(self, _consumer: Any) -> None:
        """Close the reader."""
        if self._reader is not None:
            self._reader.close()

    def _storing(self, command: str, handler: Callable[..., object]) -> Callable[..., object]:
        @wraps(handler)
        def handle(panel: Any, **arguments: Any) -> object:
            if self._reader is not None and panel.consumer is self._consumer:
                self._reader.confirm(keys_of_command(command, arguments))
            return handler(panel, **arguments)

        return handle

    def _on_due(self, proceed: Callable[..., object], request: Any, *args: Any) -> None:
        if self._reader is None or not isinstance(request.message, TaskMessage):
            proceed(request, *args)
            return
        # Celery has raised the prefetch count for the task. If that lasted while it waits here, the
        # worker would take all due tasks.
        self._consumer.qos.decrement_eventually()
        due_at = Real.monotonic()
        self._reader.refresh()
        self._decide(request, self._reader, due_at, partial(proceed, request, *args))

    def _decide(
        self, request: Any, reader: RevocationReader, due_at: float, proceed: Callable[[], object]
    ) -> None:
        message = request.message
        waited_s = Real.monotonic() - due_at
        if message.is_settled:  # The worker has given it back.
            state.task_ready(request)
        elif reader.complete_at >= due_at:
            if self._is_revoked(request, reader):
                _discard(request)
            else:
                self._consumer.qos.increment_eventually()
                proceed()
        elif reader.is_stalled and waited_s > _PATIENCE_S:
            _log.warning(
                "postponing the task %s[%s] by %d s, because the revocations cannot be read",
                request.name,
                request.id,
                _POSTPONED_S,
            )
            state.task_ready(request)
            message.release("the worker could not read the revocations", _POSTPONED_S)
        else:
            pause_s = min(max(waited_s / 2, _PAUSE_S_MIN), _PAUSE_S_MAX)
            self._consumer.timer.call_after(
                pause_s, self._decide, (request, reader, due_at, proceed)
            )

    def _is_revoked(self, request: Any, reader: RevocationReader) -> bool:
        """As with other brokers, a revocation applies to the tasks that are sent before it expires
        in Celery. An application can use the id again afterwards."""
        table, sent_s = reader.table, request.message.sent_ms / 1000
        keys = keys_of_task(request.id, request.stamps)
        since_s = sent_s - state.REVOKE_EXPIRES if state.REVOKE_EXPIRES else 0
        if any(table.is_revoked_since(key, since_s) for key in keys):
            return True
        if sent_s <= table.forgotten_until_s and not self._has_warned:
            self._has_warned = True
            _log.warning(
                "running the task %s[%s], although it may have been revoked: so many tasks were "
                "revoked during its countdown that the oldest revocations are lost (logged once)",
                request.name,
                request.id,
            )
        return False


def _discard(request: Any) -> None:
    """Let Celery announce that the task is revoked. Its id does not stay in Celery's set, where it
    would also revoke a later task with the same id."""
    was_known = request.id in state.revoked
    state.revoked.add(request.id)
    try:
        request.revoked()
    finally:
        if not was_known:
            state.revoked.discard(request.id)
        request.acknowledge()  # Celery does not if the result backend is down.
