"""Suggests what a mistyped name or glob pattern may have meant."""

import re
from collections.abc import Iterable, Iterator

from millstream.shared.wording import similar
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS, is_pattern, matching

_SEPARATOR = re.compile(r"[._-]")
# Text between wildcards. The lookahead excludes the inside of a set.
_LITERAL = re.compile(r"[\w.-]+(?![^\[]*\])")
# Names that share only a prefix such as "logs." are less similar than this.
_NAME_SIMILARITY_MIN = 0.75


def suggest_topic(name: str, known: Iterable[str]) -> str:
    """Return ``"; did you mean ...?"`` for a name or pattern that selects none of the known topics,
    or ``""`` if nothing is similar."""
    if name == LOG_TOPICS:
        return f"; only search and tail accept {LOG_TOPICS}"
    if name.startswith("@"):
        return f"; did you mean {LOG_TOPICS!r}?"
    topics = sorted(known)
    return _question(name, _patterns(name, topics) if is_pattern(name) else _names(name, topics))


def suggest_name(name: str, known: Iterable[str]) -> str:
    """Like ``suggest_topic``, for a name that cannot be a pattern, such as the ID of a group."""
    names = sorted(known)
    return _question(name, (found for found in _names(name, names) if found in names))


def _question(name: str, replacements: Iterator[str]) -> str:
    found = next(replacements, name)
    return "" if found == name else f"; did you mean {found!r}?"


def _names(name: str, topics: list[str]) -> Iterator[str]:
    """Yield replacements for a name, the most likely first."""
    lowered = name.lower()
    by_lowered = {topic.lower(): topic for topic in topics}
    if lowered in by_lowered:
        yield by_lowered[lowered]
    if sum(topic.startswith(f"{name}.") for topic in topics) > 1:
        yield f"{name}.*"
    yield from (topic for topic in topics if lowered in _SEPARATOR.split(topic.lower()))
    for near in similar(lowered, by_lowered, similarity=_NAME_SIMILARITY_MIN):
        yield by_lowered[near]


def _patterns(pattern: str, topics: list[str]) -> Iterator[str]:
    """Yield patterns that match a topic, and differ from this one in one run of literal text."""
    pieces = {piece for topic in topics for piece in _pieces(topic)}
    for literal in _LITERAL.finditer(pattern):
        for near in similar(literal[0].lower(), pieces, 10):
            candidate = pattern[: literal.start()] + near + pattern[literal.end() :]
            if matching(candidate, topics):
                yield candidate


def _pieces(topic: str) -> Iterator[str]:
    """Yield the words of a name, and its beginnings and endings at each separator."""
    yield topic
    yield from _SEPARATOR.split(topic)
    for separator in _SEPARATOR.finditer(topic):
        for index in separator.span():
            yield from (topic[:index], topic[index:])
