"""Patterns of topic names in RE2's syntax, matched against the whole name as in Kafka (KIP-848).

Members send patterns over the network. RE2 matches in linear time and limits the memory of a
pattern, whereas a backtracking engine takes exponential time for some, such as ``(a+)+b``.
"""

from typing import Any

import re2  # type: ignore[import-untyped]


class PatternError(ValueError):
    """The pattern is malformed or too large."""


class TopicPattern:
    """A compiled pattern. Raises PatternError for an invalid pattern."""

    def __init__(self, pattern: str) -> None:
        self._compiled = _compile(pattern)

    def matches(self, name: str) -> bool:
        """True if the pattern matches the whole name."""
        return self._compiled.fullmatch(name.encode()) is not None


def _compile(pattern: str) -> Any:
    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    try:
        return re2.compile(pattern.encode(), options)
    except re2.error as error:
        problem = error.args[0].decode(errors="replace")
        raise PatternError(f"not a valid RE2 expression: {problem}") from None
