"""Reports a dead letter to Celery as the failure of its task."""

from typing import Any

from billiard.einfo import ExceptionInfo
from celery import Celery, signals, states
from celery.app.task import Context
from celery.backends.base import DisabledBackend
from celery.backends.rpc import RPCBackend
from celery.exceptions import NotRegistered
from celery.worker.strategy import proto1_to_proto2
from kombu.message import Message
from kombu.serialization import prepare_accept_content

from millstream import Job
from millstream._loggers import get_logger
from millstream.celery import DeadLetterError
from millstream.celery import _dead_letter_errors as errors
from millstream.celery._records import decode
from millstream.record import queue_headers

_log = get_logger("millstream.celery")


def report_failure(consumer: Any, letter: Job) -> None:
    """Store the state FAILURE, run the error callbacks and fail the chord, as Celery does for a
    task that has lost its process. ``consumer`` is the worker's.

    Raises the error of the result backend if that is down. No callback has run then, so it is safe
    to try again.
    """
    app = consumer.app
    if (request := _request_of(app, letter)) is None:
        return
    error = errors.without_task(header_of(letter, queue_headers.ERROR), request.task, request.id)
    task = app.tasks.get(request.task)
    backend = app.backend if task is None else task.backend
    if errors.is_reported(error) or _has_other_outcome(backend, request.id):
        return
    if task is None and error == errors.rejection(errors.NOT_REGISTERED):
        exception = NotRegistered(request.task)  # Celery has stored it, and has done nothing else.
    else:
        attempt = header_of(letter, queue_headers.ATTEMPTS)
        exception = DeadLetterError(
            f"the task became a dead letter in {letter.topic} at attempt {attempt}: {error}"
        )
    is_stored = _stores_errors(app, task, request)
    if is_stored:
        backend.store_result(request.id, exception, states.FAILURE, request=request)
    _log.error("Task %s[%s] failed: %r", request.task, request.id, exception)
    try:
        backend.mark_as_failure(request.id, exception, request=request, store_result=is_stored)
        if task is not None:
            _notify(consumer, task, request, exception)
    except Exception:  # noqa: BLE001 - another try would repeat the callbacks that have run
        _log.exception("cannot fail the workflow of the task %s[%s]", request.task, request.id)


def header_of(letter: Job, name: str) -> str:
    """Return a header of a dead letter as text, or an empty string."""
    return (dict(letter.headers).get(name) or b"").decode(errors="replace")


def _request_of(app: Celery, letter: Job) -> Any:
    """Return the context of the task, or None if the record is not a task."""
    accept = prepare_accept_content(app.conf.accept_content)
    try:
        message = Message(accept=accept, **decode(letter.value, letter.headers))
    except ValueError:
        return None
    fields = dict(message.headers)
    try:
        if "task" in fields:
            args, kwargs, workflow = message.decode()
        else:
            (args, kwargs, workflow), fields, _, _ = proto1_to_proto2(message, message.decode())
        fields.update(workflow or {}, args=args, kwargs=kwargs)
    except Exception as error:  # noqa: BLE001 - any serializer's error, or a body of another shape
        if "task" in fields:  # Its state can be stored nevertheless.
            _log.warning("cannot read the callbacks of the task %s: %r", fields.get("id"), error)
    if not all(isinstance(fields.get(name), str) and fields[name] for name in ("id", "task")):
        return None
    return Context(
        fields,
        delivery_info=message.delivery_info,
        properties=message.properties,
        reply_to=message.properties.get("reply_to"),
        correlation_id=message.properties.get("correlation_id"),
    )


def _has_other_outcome(backend: Any, task_id: str) -> bool:
    """Return True if only the acknowledgement was lost, or if the task has run again since."""
    if isinstance(backend, DisabledBackend | RPCBackend):  # A worker cannot read their states.
        return False
    return backend.get_state(task_id) in (states.SUCCESS, states.REVOKED)


def _stores_errors(app: Celery, task: Any, request: Any) -> bool:
    defaults = app.Task if task is None else task
    is_ignored = vars(request).get("ignore_result")
    if is_ignored is None:
        is_ignored = defaults.ignore_result
    return not is_ignored or bool(defaults.store_errors_even_if_ignored)


def _notify(consumer: Any, task: Any, request: Any, exception: Exception) -> None:
    """Send the signal for error trackers, and the event for monitors such as Flower."""
    info = ExceptionInfo((type(exception), exception, _traceback_of(exception)))
    signals.task_failure.send(
        sender=task,
        task_id=request.id,
        exception=exception,
        args=request.args,
        kwargs=request.kwargs,
        traceback=exception.__traceback__,
        einfo=info,
    )
    events = consumer.event_dispatcher
    if events and events.enabled and task.send_events:
        events.send("task-failed", uuid=request.id, exception=repr(exception), traceback="")


def _traceback_of(exception: Exception) -> object:
    try:
        raise exception
    except Exception:  # noqa: BLE001 - it was just raised
        return exception.__traceback__
