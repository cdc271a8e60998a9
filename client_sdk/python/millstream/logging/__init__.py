"""A handler for the standard library's logging that ships log lines to a topic.

::

    import logging
    from millstream.logging import MillstreamHandler

    logging.basicConfig(level=logging.INFO, handlers=[MillstreamHandler("logs")])

A log call never waits for the cluster. The handler formats the record and adds the line to a
queue, which is in memory or, with ``spool`` or during an outage, on the disk. The shipper's thread
takes lines from the queue and delivers them. To use structlog, let it log to the standard library.
To use loguru, pass the handler to ``logger.add``.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from millstream.logging.handler import MillstreamHandler
    from millstream.logging.json_formatter import JsonFormatter

__all__ = ["JsonFormatter", "MillstreamHandler"]
_MODULES = {"JsonFormatter": "json_formatter", "MillstreamHandler": "handler"}


def __getattr__(name: str) -> Any:
    """Import a class on first use, so that a broker can use ``cut_points`` without a producer."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)


def __dir__() -> list[str]:
    return [*globals(), *__all__]
