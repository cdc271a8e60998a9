"""Formats log records as JSON objects."""

import json
import logging
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from millstream.logging.strict_json import as_text, encode, field_name, unused_name

# The attributes of every record. All others were passed as ``extra``.
_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
_RESERVED = ("time", "level", "logger")


class JsonFormatter(logging.Formatter):
    """Formats a record as one line of strictly valid JSON, whatever values it contains.

    The fields are ``time``, ``level``, ``logger``, ``message``, the fields passed as ``extra``,
    ``exception`` and ``stack``. If the message is a JSON object, as structlog renders it, its
    fields replace ``message``. A field whose name is already taken moves into the object ``extra``.
    """

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as a JSON object."""
        moment = datetime.fromtimestamp(record.created, UTC)
        line: dict[str, Any] = {
            "time": moment.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "level": record.levelname,
            "logger": record.name,
        }
        displaced: dict[str, Any] = {}
        for name, value in self._fields(record):
            if name not in line:
                line[name] = value
            elif name not in _RESERVED:
                displaced[unused_name(name, displaced)], line[name] = line[name], value
            elif not _is_same_text(value, line[name]):
                displaced[unused_name(name, displaced)] = value
        if displaced:
            line[unused_name("extra", line)] = displaced
        return encode(line)

    def _fields(self, record: logging.LogRecord) -> Iterator[tuple[str, Any]]:
        """Yield the other fields. Of two fields with the same name, the later one keeps it."""
        yield from _message(record).items()
        for name, value in tuple(vars(record).items()):
            if name not in _STANDARD:
                yield field_name(name), value
        if record.exc_info:
            try:
                exception = self.formatException(record.exc_info)
            except Exception:  # noqa: BLE001 - the application can pass any tuple
                exception = as_text(record.exc_info)
            yield "exception", exception
        elif record.exc_text:
            yield "exception", record.exc_text
        if record.stack_info:
            yield "stack", self.formatStack(record.stack_info)


def _message(record: logging.LogRecord) -> dict[str, Any]:
    try:
        text = record.getMessage()
    except Exception as error:  # noqa: BLE001 - wrong arguments, or a __str__ that raises
        return {
            "message": as_text(record.msg),
            "args": record.args,
            "format_error": f"{type(error).__name__}: {as_text(error)}",
        }
    if text.startswith("{") and text.endswith("}"):
        try:
            return dict(json.loads(text))
        except (ValueError, RecursionError):
            pass
    return {"message": text}


def _is_same_text(value: object, own: object) -> bool:
    """True if a field only repeats the record's own, as structlog's ``"level": "info"`` does."""
    return type(value) is str and type(own) is str and value.lower() == own.lower()
