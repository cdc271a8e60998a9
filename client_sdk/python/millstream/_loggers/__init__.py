"""Loggers that the SDK's threads can use without the logging module's lock.

``logging.config.dictConfig`` and ``basicConfig(force=True)`` hold that lock while they flush and
close handlers. A handler that sends log lines waits for the SDK's threads then, so those threads
must not wait for the lock.
"""

import logging
from functools import partial


def get_logger(name: str) -> logging.Logger:
    """Return the standard logger of this name. Call this on import, because it takes the lock."""
    logger = logging.getLogger(name)
    # The standard method takes the lock to fill its cache, which every change of a level clears.
    logger.isEnabledFor = partial(_is_enabled_for, logger)  # type: ignore[method-assign]
    return logger


def _is_enabled_for(logger: logging.Logger, level: int) -> bool:
    if logger.disabled or logger.manager.disable >= level:
        return False
    return level >= logger.getEffectiveLevel()


# These libraries and the transport also log on the SDK's threads: hpack does for every new header.
for _name in ("asyncio", "hpack.hpack", "hpack.table", "millstream.transport.client_call"):
    get_logger(_name)
