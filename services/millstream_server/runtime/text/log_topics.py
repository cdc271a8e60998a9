"""Defines which topics of a cluster hold logs."""

from msgspec import Struct

from millstream_server.runtime.text.topic_patterns import matching, regular_expression

_PATTERNS_MAX = 64


class LogTopics(Struct, frozen=True):
    """The cluster's log topics, as names and glob patterns."""

    patterns: tuple[str, ...] = ("logs", "logs.*", "otlp-logs", "syslog")
    # Whether a write creates a missing log topic (auto.create.log.topics.enable).
    auto_create: bool = False

    def includes(self, name: str) -> bool:
        """True if the name matches. Callers exclude internal topics, which ``*`` would match."""
        return any(matching(pattern, [name]) for pattern in self.patterns)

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
