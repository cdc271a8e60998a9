"""Finds the OpenTelemetry span to which a log record belongs, without importing OpenTelemetry.

Servers report a failed request after its span has ended. Without its trace ID, such a line would
count as a second failure. The span is then found through the record's own exception or request,
and never through the thread or the time, so that a line cannot get the ID of another request.
"""

import functools
import importlib
import inspect
import logging
import sys
import traceback
from collections.abc import Iterator, Mapping
from contextlib import suppress
from types import FrameType
from typing import Any

_TRACING = "opentelemetry.trace"
_DJANGO_TRACING = "opentelemetry.instrumentation.django.middleware.otel_middleware"
# The functions of these packages keep their span in the variable `span`.
_INSTRUMENTATIONS = ("opentelemetry.instrumentation.", "fastapi.telemetry.")
_SPAN_OF_REQUEST = "_millstream_span"
_FIELDS_OF_ERROR = "_millstream_trace"
# Flask's instrumentation leaves the span in the WSGI environment.
_SPAN_OF_FLASK = "opentelemetry-flask.span_key"
# Daphne's runserver logs to django.channels.server.
_ACCESS_LOGGERS = frozenset(
    {"django.server", "django.channels.server", "uvicorn.access", "werkzeug"}
)


def trace_fields(record: logging.LogRecord) -> dict[str, str]:
    """Return ``trace_id`` and ``span_id``, or no fields if the record belongs to no span."""
    if _TRACING not in sys.modules:
        return {}
    with suppress(Exception):  # The module may be half imported, or a mock.
        for span in _possible_spans(record):
            if fields := _fields_of(span):
                return fields
        return getattr(record.exc_info and record.exc_info[1], _FIELDS_OF_ERROR, {})
    return {}


def remember_span_of_error(error: Exception, span: Any) -> None:
    """Put later log lines about an exception into the trace of the span that it has failed."""
    with suppress(AttributeError):  # The exception is frozen.
        setattr(error, _FIELDS_OF_ERROR, _fields_of(span))  # A span could not be pickled.


def _fields_of(span: Any) -> dict[str, str]:
    if hasattr(span, "get_span_context") and (ids := span.get_span_context()).is_valid:
        return {"trace_id": f"{ids.trace_id:032x}", "span_id": f"{ids.span_id:016x}"}
    return {}


def remember_spans_of_django() -> None:
    """If the program uses Django and OpenTelemetry, make each request keep its span.

    Django logs a response with an error status after all middleware has returned, and it has no
    signal while the span is active. This function therefore wraps ``BaseHandler.resolve_request``,
    and the instrumentation's ``process_response`` for a request that never reaches its view.
    """
    if "django" in sys.modules and _TRACING in sys.modules:
        with suppress(ImportError, AttributeError, KeyError):  # Lines then only lack their ID.
            handlers = importlib.import_module("django.core.handlers.base")
            _remember_span_in(handlers.BaseHandler, "resolve_request")
            _remember_span_in(sys.modules[_DJANGO_TRACING]._DjangoMiddleware, "process_response")


@functools.cache
def _remember_span_in(owner: Any, method: str) -> None:
    original = getattr(owner, method)
    current_span = sys.modules[_TRACING].get_current_span

    @functools.wraps(original)
    def remembering(instance: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
        span = current_span()
        setattr(request, _SPAN_OF_REQUEST, span)
        getattr(request, "environ", {})[_SPAN_OF_REQUEST] = span  # A WSGI server sees only this.
        return original(instance, request, *args, **kwargs)

    setattr(owner, method, remembering)


def _possible_spans(record: logging.LogRecord) -> Iterator[Any]:
    """Yield the active span, that of the record's request, and those that its exception has left,
    from the outside in. The traceback keeps the variables of the instrumentation's frames."""
    yield sys.modules[_TRACING].get_current_span()
    yield getattr(getattr(record, "request", None), _SPAN_OF_REQUEST, None)
    if record.name == "gunicorn.access" and isinstance(record.args, Mapping):
        # The access log format names a variable of the WSGI environment as {NAME}e.
        yield from (record.args.get(f"{{{name}}}e") for name in (_SPAN_OF_REQUEST, _SPAN_OF_FLASK))
    elif record.name in _ACCESS_LOGGERS:
        yield _span_of_response(record)
    for frame, _ in traceback.walk_tb(record.exc_info[2] if record.exc_info else None):
        if frame.f_globals.get("__name__", "").startswith(_INSTRUMENTATIONS):
            yield frame.f_locals.get("span")


def _span_of_response(record: logging.LogRecord) -> Any:
    """Return the span of the request whose response a server is logging, or None.

    These servers have no hook for the access line, and pass it only texts. However, the function
    that sends the response is among its callers. Only variables of one request are read, because a
    connection serves many.
    """
    for frame in _callers_of(record):
        module = frame.f_globals.get("__name__", "")
        if module.startswith("twisted."):  # Daphne starts a pipelined request within the last one.
            return None
        if module == "django.core.handlers.asgi" and "request" in frame.f_locals:
            return getattr(frame.f_locals["request"], _SPAN_OF_REQUEST, None)
        if module == "wsgiref.simple_server":  # Django's runserver has one handler per request.
            return _span_in(getattr(frame.f_locals.get("self"), "environ", {}))
        if module == "werkzeug.serving" and "environ" in frame.f_locals:
            return _span_in(frame.f_locals["environ"])
    return None


def _span_in(environ: dict[str, Any]) -> Any:
    return environ.get(_SPAN_OF_REQUEST) or environ.get(_SPAN_OF_FLASK)


def _callers_of(record: logging.LogRecord) -> Iterator[FrameType]:
    """Yield the frames of the log call, from the inside out. There are none if that call has
    returned, as when a ``MemoryHandler`` passes the record on during a later request."""
    frame = inspect.currentframe()
    while frame and not (frame.f_code.co_name == "_log" and frame.f_locals.get("record") is record):
        frame = frame.f_back
    while frame:
        yield frame
        frame = frame.f_back
