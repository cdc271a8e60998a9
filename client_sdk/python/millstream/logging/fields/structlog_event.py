"""Reads the events that structlog passes to the standard library."""

import logging
import sys
from typing import Any

#: ``ProcessorFormatter.wrap_for_formatter`` adds these attributes to a record for its own use.
WRAPPER_ATTRIBUTES = frozenset({"_logger", "_name"})


def wrapped_event(record: logging.LogRecord) -> dict[Any, Any] | None:
    """Return the event dictionary if ``wrap_for_formatter`` has made it the record's message."""
    if isinstance(record.msg, dict) and vars(record).keys() >= WRAPPER_ATTRIBUTES:
        return record.msg
    return None


def requested_exception(value: object) -> tuple[Any, ...] | None:
    """Return the exception that the value of an event's field ``exc_info`` stands for."""
    if value is True:
        value = sys.exception()
    elif isinstance(value, tuple) and len(value) == 3:
        value = value[1]
    return (type(value), value, value.__traceback__) if isinstance(value, BaseException) else None
