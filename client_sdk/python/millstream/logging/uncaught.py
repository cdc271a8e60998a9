"""Sends the exceptions that stop the program or one of its threads to log handlers."""

import logging
import sys
import threading
from types import TracebackType
from typing import Any

from millstream.logging.destination import Destination

_LOGGER = "uncaught"
# One handler for each destination, because a program that repeats ``dictConfig`` creates new ones.
_handlers: dict[Destination, logging.Handler] = {}


def send_uncaught_exceptions(destination: Destination, handler: logging.Handler) -> None:
    """Send uncaught exceptions to the handler, in place of an earlier one for this destination."""
    if not _handlers:
        _install_hooks()
    _handlers[destination] = handler


def _install_hooks() -> None:
    previous_main, previous_thread = sys.excepthook, threading.excepthook

    def in_main_thread(
        kind: type[BaseException], error: BaseException, traceback: TracebackType | None
    ) -> None:
        try:
            if not issubclass(kind, KeyboardInterrupt):
                flush = previous_main is not sys.__excepthook__
                _send(logging.CRITICAL, "", (kind, error, traceback), flush=flush)
        finally:
            previous_main(kind, error, traceback)

    def in_other_thread(failure: threading.ExceptHookArgs) -> None:
        try:
            if not issubclass(failure.exc_type, SystemExit):
                thread = failure.thread or threading.current_thread()
                exc_info = (failure.exc_type, failure.exc_value, failure.exc_traceback)
                flush = previous_thread is not threading.__excepthook__
                _send(logging.ERROR, f" in thread {thread.name}", exc_info, flush=flush)
        finally:
            previous_thread(failure)

    sys.excepthook, threading.excepthook = in_main_thread, in_other_thread


def _send(level: int, place: str, exc_info: Any, *, flush: bool) -> None:
    """Bypass the loggers, whose other handlers would print the traceback a second time.

    ``flush`` delivers the line at once, because the application's own hook may call ``os._exit``.
    """
    message = f"uncaught {exc_info[0].__name__}{place}"
    for handler in tuple(_handlers.values()):
        if level >= handler.level:
            handler.handle(
                logging.getLogRecordFactory()(_LOGGER, level, "", 0, message, (), exc_info)
            )
            if flush:
                handler.flush()
