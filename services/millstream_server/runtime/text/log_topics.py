"""Defines which topics of a cluster hold logs."""

from collections.abc import Iterable
from functools import lru_cache
from itertools import product, starmap

from msgspec import Struct

from millstream_server.runtime.text.topic_patterns import (
    LOG_TOPICS,
    matching,
    may_overlap,
    regular_expression,
)

_PATTERNS_MAX = 64


class LogTopics(Struct):
    """The cluster's log topics, as names and glob patterns. The parts of a node share one instance,
    whose patterns change when the node learns whether its cluster stores spans by default."""

    patterns: tuple[str, ...] = ("logs", "logs.*", "otlp-logs", "otlp-traces", "syslog")
    # Whether a write creates a missing log topic (auto.create.log.topics.enable).
    auto_create: bool = False
    #: The names and patterns of the log topics that receive OTLP traces.
    trace_patterns: tuple[str, ...] = ("otlp-traces",)
    #: The names and patterns of the topics that may receive logs, even if they also receive traces.
    mixed_patterns: tuple[str, ...] = ()

    def includes(self, name: str) -> bool:
        """True if the name matches. Callers exclude internal topics, which ``*`` would match."""
        return any(matching(pattern, [name]) for pattern in self.patterns)

    def receives_traces(self, name: str) -> bool:
        """True if the topic may hold spans from OTLP."""
        return any(matching(pattern, [name]) for pattern in self.trace_patterns)

    def receives_only_traces(self, name: str) -> bool:
        """True if the topic may hold spans, and the settings route no logs to it."""
        return self.receives_traces(name) and not any(
            matching(pattern, [name]) for pattern in self.mixed_patterns
        )

    def may_overlap(self, first: Iterable[str], second: Iterable[str]) -> bool:
        """False if two lists of names, patterns and ``@logs`` can never select the same topic."""
        return any(starmap(may_overlap, product(self._expanded(first), self._expanded(second))))

    def _expanded(self, entries: Iterable[str]) -> set[str]:
        return {
            pattern
            for entry in entries
            for pattern in (self.patterns if entry == LOG_TOPICS else [entry])
        }

    def creates(self, name: str) -> bool:
        """True if a write may create this topic because it is a log topic."""
        return self.auto_create and self.includes(name)


def check_patterns(patterns: tuple[str, ...]) -> tuple[str, ...]:
    """Validate the value of ``log.topics`` and return it. Raises ValueError."""
    if len(patterns) > _PATTERNS_MAX:
        raise ValueError(f"at most {_PATTERNS_MAX} names and patterns are allowed")
    for pattern in patterns:
        regular_expression(pattern)
    return patterns


def selects(entries: tuple[str, ...], topic_name: str, log_topics: LogTopics) -> bool:
    """True if one of some names, patterns and ``@logs`` stands for a topic."""
    return _selects(entries, topic_name, log_topics.patterns)


@lru_cache(maxsize=4096)
def _selects(entries: tuple[str, ...], topic_name: str, log_patterns: tuple[str, ...]) -> bool:
    if LOG_TOPICS in entries and LogTopics(log_patterns).includes(topic_name):
        return True
    return any(matching(entry, [topic_name]) for entry in entries)
