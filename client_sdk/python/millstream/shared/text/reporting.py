"""Warns about the probable mistakes in files that are valid."""

from functools import lru_cache

from millstream._loggers import get_logger
from millstream.shared.text.slips import literal_value_slip

FILES_LOGGER = "millstream.files"
_log = get_logger(FILES_LOGGER)


@lru_cache(maxsize=1024)
def warn_once(place: str, problem: str) -> None:
    """Log a problem at a place such as ``FILE, line 3``. Some files are read for each request."""
    _log.warning("warning: %s: %s", place, problem)


def check_literal_value(place: str, value: str) -> None:
    """Warn if a value that is used as it is written has quotes, a comment or a similar mistake."""
    if slip := literal_value_slip(value):
        warn_once(place, f"the value has {slip}")
