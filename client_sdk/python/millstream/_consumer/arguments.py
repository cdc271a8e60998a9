"""Argument handling that the blocking and the asyncio consumer share."""

from collections.abc import Iterable, Mapping
from typing import Any

from millstream._client.offsets import TopicPartition
from millstream._errors import InvalidRequestError
from millstream._loggers import get_logger
from millstream._typed.topic import Topic

_log = get_logger("millstream")


def topics_and_config(
    topics: tuple[str | Topic[Any] | Mapping[str, Any], ...], config: Mapping[str, Any] | None
) -> tuple[tuple[str | Topic[Any], ...], Mapping[str, Any] | None]:
    """Separate topic names from settings, which other clients take as the first argument."""
    names = tuple(topic for topic in topics if isinstance(topic, str | Topic))
    for topic in topics:
        if isinstance(topic, list | tuple | set):
            raise TypeError("pass each topic as a separate argument, as in Consumer(*topics)")
        if not isinstance(topic, str | Topic):
            config = {**topic, **(config or {})}
    return names, config


def check_topic_names(partitions: Iterable[TopicPartition]) -> None:
    """Reject a partition that has a ``Topic`` instead of its name. Raises InvalidRequestError."""
    for partition in partitions:
        topic: object = partition[0]
        if not isinstance(topic, str):
            raise InvalidRequestError(
                f"a TopicPartition needs a topic's name, not {topic!r}; use "
                "TopicPartition(topic.name, 0), and pass a typed topic to assign as topics=[topic]"
            )


# A timeout this long (15 minutes) was probably meant as milliseconds.
_SUSPICIOUS_S = 900
_warned: set[str] = set()


def milliseconds(timeout: float | None) -> int | None:
    """Convert a timeout from seconds to milliseconds.

    Some clients take milliseconds, so this warns once about a value that looks like milliseconds.
    """
    if timeout is None:
        return None
    if timeout >= _SUSPICIOUS_S and not _warned:
        _warned.add("poll")
        _log.warning(
            "this call may wait for %g seconds, because its timeout is in seconds; only "
            "getmany(timeout_ms=...) takes milliseconds",
            timeout,
        )
    return max(0, int(timeout * 1000))
