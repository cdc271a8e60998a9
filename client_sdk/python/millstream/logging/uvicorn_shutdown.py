"""Runs a function at the end of uvicorn's graceful shutdown.

After the shutdown, uvicorn restores the previous action of SIGTERM and raises the signal again, so
the process dies without running ``atexit`` functions. A signal handler cannot prevent that: workers
import the application after uvicorn has saved the previous action, and gunicorn resets the signals
of a preloaded application. A filter for uvicorn's last log line would depend on the log level, and
a lifespan hook would have to be added by every application. This module therefore wraps
``uvicorn.Server.shutdown``. The wrapper passes on the arguments, the result and any exception.
"""

import functools
import inspect
import logging
import sys
from collections.abc import Callable
from typing import Any


def is_last_line(record: logging.LogRecord) -> bool:
    """True for the line that uvicorn logs between the shutdown and the signal."""
    return record.name == "uvicorn.error" and record.msg == "Finished server process [%d]"


def call_after_shutdown(function: Callable[[], None]) -> bool:
    """Call ``function`` whenever a server has shut down. Returns False if uvicorn is not loaded."""
    server: Any = getattr(sys.modules.get("uvicorn.server"), "Server", None)
    original = getattr(server, "shutdown", None)
    if original is None or not inspect.iscoroutinefunction(original):
        return False

    @functools.wraps(original)
    async def shutdown(*args: Any, **kwargs: Any) -> Any:
        try:
            return await original(*args, **kwargs)
        finally:
            function()

    server.shutdown = shutdown
    return True
