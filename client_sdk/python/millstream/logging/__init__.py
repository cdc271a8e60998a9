"""A handler for the standard library's logging that ships log lines to a topic.

::

    import logging
    from millstream.logging import MillstreamHandler

    logging.basicConfig(level=logging.INFO, handlers=[MillstreamHandler("logs")])

A log call never waits for the cluster. The handler formats the record and adds the line to a
queue, which is in memory or, with ``spool``, on the disk. The shipper's thread takes lines from
the queue and delivers them. To use structlog, let it log to the standard library. To use loguru,
pass the handler to ``logger.add``.
"""

from millstream.logging.handler import MillstreamHandler
from millstream.logging.json_formatter import JsonFormatter

__all__ = ["JsonFormatter", "MillstreamHandler"]
