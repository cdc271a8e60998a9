"""Makes a standard logger check its level without the logging module's lock."""

import logging
from functools import partial


def get_logger(name: str) -> logging.Logger:
    """Return the standard logger of this name. Call this on import, because it takes the lock."""
    logger = logging.getLogger(name)
    # The standard method takes the lock to fill its cache, which every change of a level clears.
    logger.isEnabledFor = partial(_is_enabled_for, logger)  # type: ignore[method-assign]
    return logger


def make_library_loggers_lock_free() -> None:
    """Change the loggers of the libraries that log on the SDK's threads. For example, hpack logs
    every new header. They belong to the application, so only the logging handler calls this."""
    for name in ("asyncio", "hpack.hpack", "hpack.table"):
        get_logger(name)


def _is_enabled_for(logger: logging.Logger, level: int) -> bool:
    if logger.disabled or logger.manager.disable >= level:
        return False
    return level >= logger.getEffectiveLevel()
