"""Sets up logging with structlog: JSON for machines, aligned text for people."""

import logging
import sys
from typing import Any

import structlog

from millstream_server.runtime.text.control_characters import UNSAFE, visible, visible_lines

LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}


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
    structlog.configure(
        processors=[*shared, renderer],
        wrapper_class=structlog.make_filtering_bound_logger(LEVELS[level]),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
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
