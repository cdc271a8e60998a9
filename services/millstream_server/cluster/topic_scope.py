"""Selects topics by name, by glob pattern or as ``@logs``. No I/O."""

from collections.abc import Callable, Sequence
from typing import Any

from millstream_metadata.image import Image, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.access import TOPIC, UNRESTRICTED, Access
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.runtime.text.topic_patterns import (
    ALL_TOPICS,
    LOG_TOPICS,
    is_pattern,
    regular_expression,
)

ENTRIES_MAX = 1000
_PATTERNS_MAX = 64


def names_topic(entry: str) -> bool:
    """True if an entry names one topic, instead of selecting any number of them."""
    return entry != LOG_TOPICS and not is_pattern(entry)


class Scope:
    """Topic names and patterns."""

    def __init__(
        self,
        entries: Sequence[str],
        log_topics: LogTopics,
        access: Access = UNRESTRICTED,
        accepts: Callable[[str], bool] = lambda name: True,
    ) -> None:
        """Patterns and ``@logs`` select only the topics that ``access`` permits, and whose names
        are accepted. Raises ServiceError INVALID_REQUEST."""
        self._accepts = accepts
        self._access = access
        patterns = list(filter(is_pattern, entries[:ENTRIES_MAX]))
        if not entries:
            raise _invalid("name at least one topic or pattern")
        if len(entries) > ENTRIES_MAX or len(patterns) > _PATTERNS_MAX:
            raise _invalid(f"at most {ENTRIES_MAX} entries, of which {_PATTERNS_MAX} are patterns")
        self._patterns = {pattern: _compile(pattern) for pattern in patterns}
        self._log_topics = log_topics
        self._has_logs = LOG_TOPICS in entries
        self._log_patterns = log_topics.patterns if self._has_logs else ()
        self._any_pattern = _compile(*patterns, *self._log_patterns)
        self._names = set(filter(names_topic, entries))

    @property
    def has_patterns(self) -> bool:
        """True if any entry is a pattern or ``@logs``."""
        return bool(self._patterns) or self._has_logs

    def skips(self, name: str) -> bool:
        """True if no entry names this topic, and the caller may not read it. The result does not
        depend on whether the topic exists."""
        return name not in self._names and not self._access.permits(TOPIC, name)

    def includes(self, topic: TopicState) -> bool:
        """True if the topic is named, or matches a pattern."""
        return topic.name in self._names or self._matches(self._any_pattern, topic)

    def includes_name(self, name: str) -> bool:
        """Like ``includes``, for a topic that is not internal and that need not exist."""
        return name in self._names or self._matches_name(self._any_pattern, name)

    def topics(self, image: Image) -> list[TopicState]:
        """Return the topics in the scope."""
        return list(filter(self.includes, image.topics.values()))

    def check(self, image: Image, principal: str, *, with_patterns: bool) -> None:
        """Raise ServiceError UNKNOWN_TOPIC if a name, or optionally a pattern, selects no topic.
        The error is the same whether or not a pattern matches topics that ``principal`` may not
        read."""
        for name in sorted(self._names):
            if image.topic(name) is None:
                raise ServiceError(
                    Reason.UNKNOWN_TOPIC, f"there is no topic {name!r}", {"topic": name}
                )
        for text, pattern in self._patterns.items() if with_patterns else ():
            if any(self._matches(pattern, topic) for topic in image.topics.values()):
                continue
            if self._access.enforced:
                raise ServiceError(
                    Reason.UNKNOWN_TOPIC,
                    f"no topic that {principal} may read matches {text!r}",
                    {"topic": text, "principal": principal},
                )
            raise ServiceError(Reason.UNKNOWN_TOPIC, f"no topic matches {text!r}", {"topic": text})

    def hints(self, image: Image, principal: str) -> list[str]:
        """Return a hint if ``@logs`` selects no topic. That is normal in a new cluster, whereas a
        pattern without a match is probably a typo."""
        if not self._has_logs:
            return []
        pattern = _compile(*self._log_patterns)
        if any(self._matches(pattern, topic) for topic in image.topics.values()):
            return []
        readable = f" that {principal} may read" if self._access.enforced else ""
        listed = listed_as_code(self._log_patterns) or "nothing"
        return [
            f"There is no log topic{readable} yet. {as_code(LOG_TOPICS)} stands for {listed} "
            "(the setting `log.topics`)."
        ]

    def permission_warnings(self, image: Image, reader: str) -> list[str]:
        """Return a warning if ACLs keep ``reader`` from searching some of the selected topics.

        The warning reveals that a hidden topic exists. A caller who could obtain it for any pattern
        could guess the topic's name letter by letter. It therefore covers only fixed sets of
        topics: ``@logs``, all topics, and each pattern in log.topics, such as ``logs.*``.
        """
        if not self._access.enforced:
            return []
        selected_sets = [
            pattern
            for pattern in (ALL_TOPICS, *self._log_topics.patterns)
            # A selection that matches the text `logs.*` is taken to cover that pattern.
            if is_pattern(pattern)
            and self._any_pattern.fullmatch(pattern.encode())
            and self._accepts(pattern)
        ]
        if not (selected_sets or self._log_patterns):
            return []
        selected = _compile(*selected_sets, *self._log_patterns)
        hidden = [
            topic.name
            for topic in image.topics.values()
            if not topic.internal
            and selected.fullmatch(topic.name.encode())
            and not self._access.permits(TOPIC, topic.name)
        ]
        if not hidden:
            return []
        cause = f"because {reader} does not have the permission READ on them"
        if any(map(self._log_topics.includes, hidden)):
            return [f"Some log topics are left out, {cause}."]
        return [f"No log topic is hidden. Only some other topics are left out, {cause}."]

    def _matches(self, pattern: Any, topic: TopicState) -> bool:
        return not topic.internal and self._matches_name(pattern, topic.name)

    def _matches_name(self, pattern: Any, name: str) -> bool:
        return (
            pattern.fullmatch(name.encode()) is not None
            and self._accepts(name)
            and self._access.permits(TOPIC, name)
        )


def _compile(*patterns: str) -> Any:
    """Return an expression for the names that match any of the patterns."""
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    try:
        return re2.compile("|".join(map(regular_expression, patterns)).encode())
    except ValueError as error:
        raise _invalid(str(error)) from None


def _invalid(problem: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, f"topics: {problem}")
