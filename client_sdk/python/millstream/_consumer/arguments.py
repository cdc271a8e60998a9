"""What the blocking and the asyncio consumer have in common."""

from collections.abc import Mapping
from typing import Any

from millstream._loggers import get_logger

_log = get_logger("millstream")


def topics_and_config(
    topics: tuple[str | Mapping[str, Any], ...], config: Mapping[str, Any] | None
) -> tuple[tuple[str, ...], Mapping[str, Any] | None]:
    """Other clients take a mapping first, so it may stand among the topics."""
    names = tuple(one for one in topics if isinstance(one, str))
    for one in topics:
        if not isinstance(one, str):
            config = {**one, **(config or {})}
    return names, config


# As milliseconds a usual time-out, as seconds a quarter of an hour.
_STRANGE_S = 900
_told: set[str] = set()


def milliseconds(timeout: float | None) -> int | None:
    """A time-out in seconds as milliseconds. Says once if it looks as if it had been given in
    milliseconds, as some clients take it."""
    if timeout is None:
        return None
    if timeout >= _STRANGE_S and not _told:
        _told.add("poll")
        _log.warning(
            "this call may wait for %g seconds; getmany(timeout_ms=...) takes milliseconds", timeout
        )
    return max(0, int(timeout * 1000))
