"""What the blocking and the asyncio consumer have in common."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, Self, Unpack

from millstream._client.foreign_names import ForeignConsumerNames
from millstream._client.options import ConsumerOptions
from millstream._loggers import get_logger

_log = get_logger("millstream")


class ConsumerBase(ForeignConsumerNames, ABC):
    """A consumer. Released versions list this class among the bases of both."""

    @abstractmethod
    def __init__(
        self,
        *topics: str | Mapping[str, Any],
        config: Mapping[str, Any] | None = None,
        **options: Unpack[ConsumerOptions],
    ) -> None: ...

    @classmethod
    def from_config(
        cls, config: Mapping[str, Any], *topics: str, **options: Unpack[ConsumerOptions]
    ) -> Self:
        """Create a consumer from a mapping with Kafka's keys (``{"bootstrap.servers": "…"}``)."""
        return cls(*topics, config=config, **options)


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
