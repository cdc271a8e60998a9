"""Sets up logging with structlog: JSON for machines, aligned text for people."""

import logging
import sys
from threading import RLock
from typing import Any, TextIO

import structlog

from millstream_server.runtime.text.control_characters import UNSAFE, visible, visible_lines

LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}


class _LogOutput:
    """Writes rendered lines, and never raises. The log may be on the disk that has just filled, and
    an exception from a logging call would end the task that handles the full disk."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._lock = RLock()
        self._failed_count = 0

    def write(self, line: str) -> None:
        """Write a line. The first success after failures also reports their number."""
        with self._lock:
            failed_count, self._failed_count = self._failed_count, 0
            try:
                # A failed write may have left a part of its line.
                self._stream.write(f"\n{line}\n" if failed_count else f"{line}\n")
                self._stream.flush()
            except OSError:
                self._failed_count = failed_count + 1
                return
            if failed_count:
                structlog.get_logger().error("writing the log failed", line_count=failed_count)

    debug = info = warning = error = critical = write


def configure_logging(log_format: str, level: str, *, node_id: int | None = None) -> None:
    """Set up logging to stderr, including that of libraries. Call it once per process.

    ``log_format`` is ``json``, ``console`` or ``auto`` (console on a terminal, JSON otherwise).
    Every line gets the ``node_id``, if given.
    """
    if log_format == "auto":
        log_format = "console" if sys.stderr.isatty() else "json"
    renderer: structlog.typing.Processor = (
        structlog.processors.JSONRenderer()
        if log_format == "json"
        else structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty())
    )

    def add_node_id(
        _: Any, __: str, line: structlog.typing.EventDict
    ) -> structlog.typing.EventDict:
        if node_id is not None:
            line.setdefault("node_id", node_id)
        return line

    shared: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        add_node_id,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
    ]
    if log_format != "json":
        shared.append(_escape_values)
    output = _LogOutput(sys.stderr)
    structlog.configure(
        processors=[*shared, renderer],
        wrapper_class=structlog.make_filtering_bound_logger(LEVELS[level]),
        logger_factory=lambda *_: output,
        cache_logger_on_first_use=True,
    )
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=[structlog.stdlib.add_logger_name, *shared],
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, renderer],
        )
    )
    logging.basicConfig(level=LEVELS[level], handlers=[handler])
    # At the debug level, hpack logs every header that it decodes, including credentials.
    logging.getLogger("hpack").setLevel(max(LEVELS[level], logging.INFO))


def _escape_values(_: Any, __: str, line: structlog.typing.EventDict) -> structlog.typing.EventDict:
    """Keep the names that clients choose from controlling the terminal, or forging a line."""
    for key, value in line.items():
        text = value if isinstance(value, str) else repr(value)
        if UNSAFE.search(text):
            line[key] = visible_lines(text) if key == "exception" else visible(text)
    return line
