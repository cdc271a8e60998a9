"""Selects the topics of a search by name or glob pattern. No I/O."""

from collections.abc import Sequence
from typing import Any

from millstream_metadata.image import Image, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.text.topic_patterns import is_pattern, regular_expression

ENTRIES_MAX = 1000
_PATTERNS_MAX = 64


class Scope:
    """Topic names and patterns."""

    def __init__(self, entries: Sequence[str]) -> None:
        """Raises ServiceError INVALID_REQUEST."""
        patterns = list(filter(is_pattern, entries[:ENTRIES_MAX]))
        if not entries:
            raise _invalid("name at least one topic or pattern")
        if len(entries) > ENTRIES_MAX or len(patterns) > _PATTERNS_MAX:
            raise _invalid(f"at most {ENTRIES_MAX} entries, of which {_PATTERNS_MAX} are patterns")
        self._patterns = {one: _compile(one) for one in patterns}
        self._any_pattern = _compile(*patterns)
        self._names = set(entries).difference(patterns)

    def includes(self, topic: TopicState) -> bool:
        """True if the topic is named, or matches a pattern."""
        return topic.name in self._names or _matches(self._any_pattern, topic)

    def topics(self, image: Image) -> list[TopicState]:
        """Return the topics in the scope."""
        return list(filter(self.includes, image.topics.values()))

    def check(self, image: Image, *, with_patterns: bool) -> None:
        """Raise ServiceError UNKNOWN_TOPIC if a name, or optionally a pattern, selects no topic."""
        for name in sorted(self._names):
            if image.topic(name) is None:
                raise ServiceError(
                    Reason.UNKNOWN_TOPIC, f"there is no topic {name!r}", {"topic": name}
                )
        for text, pattern in self._patterns.items() if with_patterns else ():
            if not any(_matches(pattern, topic) for topic in image.topics.values()):
                raise ServiceError(
                    Reason.UNKNOWN_TOPIC, f"no topic matches {text!r}", {"topic": text}
                )


def _matches(pattern: Any, topic: TopicState) -> bool:
    return not topic.internal and pattern.fullmatch(topic.name.encode()) is not None


def _compile(*patterns: str) -> Any:
    """Return an expression for the names that match any of the patterns."""
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    try:
        return re2.compile("|".join(map(regular_expression, patterns)).encode())
    except ValueError as error:
        raise _invalid(str(error)) from None


def _invalid(problem: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, f"topics: {problem}")
