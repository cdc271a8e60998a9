"""Glob patterns for topic names, such as ``logs.*``."""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase

#: The name by which a search selects all log topics.
LOG_TOPICS = "@logs"
#: The pattern by which a search selects all topics.
ALL_TOPICS = "*"
_LENGTH_MAX = 300
_PART = re.compile(r"\[[!^]?[\w.-]+\]|[\w.*?-]", re.ASCII)
_RANGE = re.compile(r"(.)-(.)")
_WILDCARD = re.compile(r"[*?]|\[[^\]]*\]")
_TRANSLATED = {"*": ".*", "?": ".", ".": r"\."}


def is_pattern(entry: str) -> bool:
    """True if the entry is a glob pattern instead of a topic name."""
    return any(sign in entry for sign in "*?[")


def regular_expression(pattern: str) -> str:
    """Translate a glob pattern or a topic name to an RE2 expression, which must match a whole name.
    RE2 rejects the results of ``fnmatch.translate``. Raises ValueError."""
    if len(pattern) > _LENGTH_MAX:
        raise ValueError(f"a pattern has at most {_LENGTH_MAX} characters")
    parts = _PART.findall(pattern)
    ranges = (ends for part in parts for ends in _RANGE.findall(part[1:-1].lstrip("!^")))
    if "".join(parts) != pattern or any(low > high for low, high in ranges):
        raise ValueError(
            f"{pattern!r} is not a glob pattern: it may contain the characters of topic names, "
            "*, ? and sets such as [a-z]"
        )
    return "".join(_TRANSLATED.get(part) or part.replace("[!", "[^") for part in parts)


def matching(pattern: str, names: Iterable[str]) -> list[str]:
    """Return the names that a glob pattern matches, for programs that do not have RE2."""
    return [name for name in names if fnmatchcase(name, pattern.replace("[^", "[!"))]


def may_overlap(first: str, second: str) -> bool:
    """False if no topic can match both of two names or patterns. Of two patterns, only the text
    before the first wildcard and after the last one is compared."""
    if not (is_pattern(first) and is_pattern(second)):
        return bool(matching(first, [second]) or matching(second, [first]))
    first_start, *_, first_end = _WILDCARD.split(first)
    second_start, *_, second_end = _WILDCARD.split(second)
    starts_agree = first_start.startswith(second_start) or second_start.startswith(first_start)
    return starts_agree and (first_end.endswith(second_end) or second_end.endswith(first_end))
