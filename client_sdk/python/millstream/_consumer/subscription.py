"""A consumer's subscription, and the listener for rebalances. This module does no I/O."""

import re
from collections.abc import Awaitable, Iterable
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from millstream._client.offsets import TopicPartition
from millstream._errors import InvalidRequestError


class RebalanceListener:
    """Receives changes of a consumer's assignment.

    The methods are called during a call that reads records, such as ``poll``, ``getmany`` or an
    iteration. Override the ones that you need. With ``AsyncConsumer`` they may be coroutines. They
    may use the consumer, but must not read records from it.
    """

    def on_assign(self, partitions: list[TopicPartition]) -> "Awaitable[None] | None":
        """Called when partitions are assigned.

        None of their records have been read, so you can ``seek``.
        """
        return None

    def on_revoke(self, partitions: list[TopicPartition]) -> "Awaitable[None] | None":
        """Called before partitions are revoked.

        Finish processing their records, and call ``commit`` unless auto-commit is enabled.
        """
        return None

    def on_lost(self, partitions: list[TopicPartition]) -> "Awaitable[None] | None":
        """Called when partitions were lost.

        Other members may already own them, so discard your state for them. Commits for them would
        fail.
        """
        return None


class Mode(Enum):
    """How the consumer gets its partitions."""

    NONE = "none"
    # The group's coordinator assigns them.
    GROUP = "group"
    # Without a group, the consumer reads all partitions of the topics.
    ALL = "all"
    # The application assigned them.
    ASSIGNED = "assigned"


class RebalanceKind(Enum):
    """The kind of a rebalance event."""

    ASSIGNED = "assigned"
    REVOKED = "revoked"
    LOST = "lost"


@dataclass(slots=True)
class RebalanceEvent:
    """A change of the assignment, for the application."""

    change: RebalanceKind
    partitions: list[TopicPartition]


@dataclass(slots=True)
class Subscription:
    """The current subscription."""

    mode: Mode = Mode.NONE
    topics: frozenset[str] = frozenset()
    pattern: str = ""
    listener: Any = None
    # Topics whose partitions are known: partitions added later are read from their first record.
    seen_topics: set[str] = field(default_factory=set)


def parse_subscription(
    topics: Iterable[str] | str, pattern: "str | re.Pattern[str] | None"
) -> tuple[frozenset[str], str]:
    """Check the arguments of ``subscribe``. Raises InvalidRequestError."""
    names = frozenset([topics] if isinstance(topics, str) else topics)
    text = pattern.pattern if isinstance(pattern, re.Pattern) else pattern or ""
    if not names and not text:
        raise InvalidRequestError("subscribe needs topics or a pattern")
    if not all(isinstance(name, str) and name for name in names):
        raise InvalidRequestError("topic names must be non-empty strings")
    try:
        re.compile(text)
    except re.error as error:
        raise InvalidRequestError(f"pattern {text!r}: {error}") from None
    return names, text
