"""Reports the handler's own problems on stderr, once and then rarely."""

import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from contextvars import ContextVar

from millstream._client.clock import Real
from millstream._loggers import get_logger

_log = get_logger("millstream.logging")
_REPEAT_S = 60.0
# Unlike a ``threading.local`` from before gevent's patch, this has a value for each greenlet.
_is_writing = ContextVar("is_writing", default=False)


class ProblemReporter:
    """Collects problems from any thread, for the shipper's thread to report.

    A log call must not report them itself, because it would call other handlers from inside one.
    """

    def __init__(self, warn: Callable[[str], None] | None = None) -> None:
        """If ``warn`` is given, it receives the problems instead of ``logging`` and stderr."""
        self._warn = warn
        self._pending: dict[str, str] = {}
        self._repeat_at_s: dict[str, float] = {}
        self._unresolved: set[str] = set()

    def note(self, kind: str, text: str) -> None:
        """Note a problem, unless one of the same kind was noted in the last minute."""
        now_s = Real.monotonic()
        if now_s >= self._repeat_at_s.get(kind, now_s):
            self._repeat_at_s[kind] = now_s + _REPEAT_S
            self._pending[kind] = text
            self._unresolved.add(kind)

    def resolve(self, kind: str, text: str) -> None:
        """Note that a problem is over, if it was noted."""
        if kind in self._unresolved:
            self._unresolved.discard(kind)
            self._pending[f"{kind} resolved"] = text

    def report(self) -> None:
        """Report the noted problems."""
        for kind in tuple(self._pending):
            (self._warn or _log_warning)(self._pending.pop(kind))

    def report_at_exit(self, text: str) -> None:
        """Report a problem when the other handlers may already be closed."""
        (self._warn or write_to_stderr)(text)


def _log_warning(text: str) -> None:
    """Log a problem for the other handlers, and make sure that it reaches stderr."""
    if not (_log.isEnabledFor(logging.WARNING) and any(map(_prints_warnings, _handlers()))):
        write_to_stderr(text)
    with suppress(Exception):  # another handler's failure must not stop this one
        if _log.hasHandlers():
            _log.warning("%s", text)


def write_to_stderr(text: str) -> None:
    """Write one line. A daemon's stderr may be closed or None."""
    before = _is_writing.set(True)
    try:
        with suppress(OSError, ValueError, AttributeError, RuntimeError):
            sys.stderr.write(f"millstream.logging: {text}\n")
            sys.stderr.flush()
    finally:
        _is_writing.reset(before)


def is_writing_to_stderr() -> bool:
    """True if the caller is inside ``write_to_stderr``."""
    return _is_writing.get()


def _handlers() -> Iterator[logging.Handler]:
    logger: logging.Logger | None = _log
    while logger is not None:
        yield from tuple(logger.handlers)
        logger = logger.parent if logger.propagate else None


def _prints_warnings(handler: logging.Handler) -> bool:
    return (
        isinstance(handler, logging.StreamHandler)
        and handler.stream is sys.stderr
        and handler.level <= logging.WARNING
        and not handler.filters
    )
