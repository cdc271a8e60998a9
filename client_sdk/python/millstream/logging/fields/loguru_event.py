"""Recovers the event from which loguru has built a ``LogRecord``.

loguru gives a ``logging.Handler`` a new record whose message is the rendered line, with a prefix
and a traceback. With ``enqueue=True``, that record also has the time and the process of the queue's
reader. Only the caller of the handler still has the original, so this module finds it on the stack.
loguru's public way to get the event is a sink with a ``write`` method. A handler cannot be one,
because loguru would call its ``flush`` after every line, and so wait for each delivery.
"""

import logging
import re
import sys
from types import FrameType
from typing import Any, NamedTuple

# Enough for a handler that passes loguru's records on to the standard library's loggers.
_FRAMES_MAX = 16
_TRACEBACK = re.compile(r"^.*Traceback \(most recent call last\):$", re.MULTILINE)


class LoguruEvent(NamedTuple):
    """The parts of a loguru event that its ``LogRecord`` lacks."""

    message: str
    bound: dict[str, Any]
    #: loguru's rendering of the traceback, if the queue has removed it from the exception.
    traceback: str | None


def restore_loguru_event(record: logging.LogRecord) -> LoguruEvent | None:
    """If loguru has built the record, correct its time, process and level, and return the rest."""
    bound = getattr(record, "extra", None)
    if bound is None or "loguru" not in sys.modules or (rendered := _find(bound)) is None:
        return None
    event = rendered.record
    record.created = event["time"].timestamp()
    record.process = event["process"].id
    record.levelname = event["level"].name
    traceback = None
    if event["exception"] and event["exception"].traceback is None:
        after_message = rendered.partition(event["message"] or "\n")[2]
        if start := _TRACEBACK.search(after_message):
            traceback = after_message[start.start() :].rstrip()
    return LoguruEvent(event["message"], bound, traceback)


def _find(bound: object) -> Any:
    """Return the message that has these bound fields. loguru documents the message for a sink as
    a string with the attribute ``record``."""
    frame: FrameType | None = sys._getframe(2)
    for _ in range(_FRAMES_MAX):
        if frame is None:
            break
        if frame.f_globals.get("__package__") == "loguru":
            for value in frame.f_locals.values():
                event = getattr(value, "record", None) if isinstance(value, str) else None
                if isinstance(event, dict) and event.get("extra") is bound:
                    return value
        frame = frame.f_back
    return None
