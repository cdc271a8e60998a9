"""Formats log records as JSON objects."""

import json
import logging
import os
import socket
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from millstream.logging.fields.loguru_event import LoguruEvent, restore_loguru_event
from millstream.logging.fields.service import find_service, resource_attribute
from millstream.logging.fields.structlog_event import (
    WRAPPER_ATTRIBUTES,
    requested_exception,
    wrapped_event,
)
from millstream.logging.fields.trace_ids import trace_fields
from millstream.logging.strict_json import as_text, encode, field_name, unused_name

# The levels that searches know by name. OpenTelemetry divides each into four, such as ERROR2.
_KNOWN_LEVELS = frozenset(
    name + step
    for name in (
        *("trace", "debug", "info", "information", "informational", "success", "notice"),
        *("warning", "warn", "error", "err", "severe", "critical", "crit", "fatal", "alert"),
        *("emergency", "emerg", "panic"),
    )
    for step in ("", "2", "3", "4")
)

# The attributes of every record. All others were passed as ``extra``.
_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
_RESERVED = ("time", "level", "logger")
_VERSION = "service.version"
# The traceback of ``logging.exception`` outside an ``except`` block.
_NO_EXCEPTION = "NoneType: None"


class JsonFormatter(logging.Formatter):
    """Formats a record as one line of strictly valid JSON, whatever values it contains.

    The core fields are ``time``, ``level``, ``logger``, ``message``, ``exception``, ``service``,
    ``host``, ``pid``, ``trace_id`` and ``span_id``. The fields passed as ``extra``, those bound in
    structlog or loguru, and the fields of a message that is a JSON object are added. Of two
    fields with the same name, one moves into the object ``extra``. A level with a custom name also
    gets OpenTelemetry's ``severity_number``.

    ``service`` defaults to ``OTEL_SERVICE_NAME``, then to ``service.name`` in
    ``OTEL_RESOURCE_ATTRIBUTES``, and then to the name of the program. If that variable has a
    ``service.version``, each line gets this field too.
    """

    # Empty in a subclass that does not call ``__init__``.
    _origin: tuple[tuple[str, str], ...] = ()

    def __init__(self, *args: Any, service: str | None = None, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._origin = (("service", find_service(service)), ("host", socket.gethostname()))
        if version := resource_attribute(_VERSION):
            self._origin += ((_VERSION, version),)

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as a JSON object."""
        loguru = restore_loguru_event(record)
        seconds, milliseconds = divmod(int(record.created * 1000), 1000)
        line: dict[str, Any] = {
            "time": f"{_second(seconds)}.{milliseconds:03}Z",
            "level": str(record.levelname).upper(),
            "logger": record.name,
        }
        displaced: dict[str, Any] = {}
        for name, value in self._fields(record, loguru):
            if name not in line:
                line[name] = value
            elif name not in _RESERVED:
                displaced[unused_name(name, displaced)], line[name] = line[name], value
            elif not _is_same_text(value, line[name]):
                displaced[unused_name(name, displaced)] = value
        pid = record.process or os.getpid()
        added = [*self._origin, ("pid", pid), *trace_fields(record).items()]
        if line["level"].lower() not in _KNOWN_LEVELS and (
            severity := _severity_number(record.levelno)
        ):
            added.append(("severity_number", severity))
        for name, value in added:
            if name not in line:
                line[name] = value
            elif type(line[name]) is not type(value) or line[name] != value:
                displaced[unused_name(name, displaced)] = value
        if loguru is not None:
            for name, value in loguru.bound.items():  # they also remain in loguru's ``extra``
                line.setdefault(name, value)
        if displaced:
            line[unused_name("extra", line)] = displaced
        return encode(line)

    def _fields(
        self, record: logging.LogRecord, loguru: LoguruEvent | None
    ) -> Iterator[tuple[str, Any]]:
        """Yield the other fields. Of two fields with the same name, the later one keeps it."""
        ignored = _STANDARD
        exc_info: Any = record.exc_info
        if loguru is not None:
            fields = {"message": loguru.message, **_object(record.getMessage().rstrip())}
        elif (event := wrapped_event(record)) is not None:
            fields = _with_message({field_name(name): value for name, value in event.items()})
            ignored |= WRAPPER_ATTRIBUTES
            exc_info = requested_exception(fields.pop("exc_info", None)) or exc_info
        else:
            fields = _message(record)
            if not exc_info and "exc_info" in fields and "exception" not in fields:
                exc_info = requested_exception(fields["exc_info"])
        yield from fields.items()
        for name, value in tuple(vars(record).items()):
            if name not in ignored:
                yield field_name(name), value
        exception = record.exc_text
        if loguru is not None and loguru.traceback:
            exception = loguru.traceback
        elif exc_info:
            try:
                exception = self.formatException(exc_info)
            except Exception:  # noqa: BLE001 - the application can pass any tuple
                exception = as_text(exc_info)
        if exception and exception != _NO_EXCEPTION:
            yield "exception", exception
        if record.stack_info:
            yield "stack", self.formatStack(record.stack_info)


@lru_cache(maxsize=4)
def _second(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat().removesuffix("+00:00")


def _severity_number(level: object) -> int | None:
    """Convert the number of a level. Python has ten numbers for each level, and OpenTelemetry has
    four: ERROR is 40 to 49 in Python, and 17 to 20 in OpenTelemetry."""
    if not isinstance(level, int) or level <= logging.NOTSET:
        return None
    tens, units = divmod(min(level, logging.CRITICAL + 9), 10)
    return 1 + 4 * tens + min(units, 3)


def _message(record: logging.LogRecord) -> dict[str, Any]:
    try:
        text = record.getMessage()
    except Exception as error:  # noqa: BLE001 - wrong arguments, or a __str__ that raises
        return {
            "message": as_text(record.msg),
            "args": record.args,
            "format_error": f"{type(error).__name__}: {as_text(error)}",
        }
    fields = _object(text)
    return _with_message(fields) if fields else {"message": text}


def _object(text: str) -> dict[str, Any]:
    """Return the fields of a text that is a JSON object, or else no fields."""
    if text.startswith("{") and text.endswith("}"):
        try:
            return dict(json.loads(text))
        except ValueError, RecursionError:
            pass
    return {}


def _with_message(fields: dict[str, Any]) -> dict[str, Any]:
    """Add ``message`` to an event that has its text under another name."""
    for name in ("event", "msg"):
        if name in fields:
            return {"message": as_text(fields[name]), **fields}
    return fields


def _is_same_text(value: object, own: object) -> bool:
    """True if a field only repeats the record's own, as structlog's ``"level": "info"`` does."""
    return type(value) is str and type(own) is str and value.lower() == own.lower()
