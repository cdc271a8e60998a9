"""Loggers that the SDK's threads can use without the logging module's lock.

``logging.config.dictConfig`` and ``basicConfig(force=True)`` hold that lock while they flush and
close handlers. A handler that sends log lines waits for the SDK's threads then, so those threads
must not wait for the lock.
"""

from millstream._loggers.lock_free import get_logger, make_library_loggers_lock_free

__all__ = ["get_logger", "make_library_loggers_lock_free"]
