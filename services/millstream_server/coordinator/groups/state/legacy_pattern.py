"""Converts the stored topic patterns that releases up to 0.2.0 accepted with their own parser.

Their syntax is nearly a subset of RE2's. These are the exceptions, which keep their meaning:

- A count may have leading zeros, as in ``a{02}``. RE2 would read that as literal text.
- Any punctuation may be escaped, not only ASCII punctuation.
- Nested counts may multiply to more than 1,000.
- ``[:`` in a class is literal text. RE2 rejects it unless it names a class such as ``[:alpha:]``.
"""

import re
from functools import lru_cache

from msgspec import Struct

from millstream_server.coordinator.groups.state.topic_pattern import PatternError, TopicPattern

# The limits of those versions.
_CHARACTERS_MAX = 256
_COUNT_MAX = 100
_STATES_MAX = 2_000
_DEPTH_MAX = 20
# Repeated empty groups add no states, but they take space when they are expanded.
_EXPANDED_MAX = 200_000

_ESCAPE = r"\\[dDwWsStnrfv\W_]"
_TOKEN = re.compile(
    rf"""(?P<open>\((?:\?:)?) | (?P<close>\)) | (?P<bar>\|) | (?P<anchor>[$^])
    | (?P<repeat>[*+?] | \{{(?P<low>[0-9]+)(?P<comma>,(?P<high>\d*))?\}}) \??
    | (?P<atom>{_ESCAPE} | \[\^?+(?:{_ESCAPE}|[^\\])(?:{_ESCAPE}|[^\]\\])*\] | [^\[\\{{])""",
    re.VERBOSE,
)
_PADDED_COUNT = re.compile(r"[{,]0[0-9]")
_SIGNS = {"*": (0, None), "+": (1, None), "?": (0, 1)}


class _PatternPart(Struct):
    """A part of a pattern, in RE2's syntax."""

    text: str = ""
    # The same part without counts and without named classes.
    expanded: str = ""
    # How many states it had in the automaton of those versions.
    states: int = 0


@lru_cache(maxsize=128)
def in_re2_syntax(pattern: str, *, has_padded_counts: bool) -> str:
    """Return a stored pattern unchanged if RE2 reads it correctly, or else a spelling that it does.
    Pass ``has_padded_counts`` if the pattern was stored when ``a{02}`` was a count."""
    is_misread = has_padded_counts and _PADDED_COUNT.search(pattern)
    if not pattern or len(pattern) > _CHARACTERS_MAX or (not is_misread and _is_valid(pattern)):
        return pattern
    parsed = _parse(pattern)
    spellings = () if parsed is None else (parsed.text, parsed.expanded)
    return next(filter(_is_valid, spellings), pattern)


def _is_valid(pattern: str) -> bool:
    try:
        TopicPattern(pattern)
    except PatternError:
        return False
    return True


def _parse(pattern: str) -> _PatternPart | None:
    """Return None if releases up to 0.2.0 rejected the pattern. RE2 checks the ranges in
    classes."""
    # The parts parsed so far, for each open group.
    groups: list[list[_PatternPart]] = [[]]
    at, repeatable = 0, False
    while at < len(pattern):
        token = _TOKEN.match(pattern, at)
        if token is None or len(groups) > _DEPTH_MAX:
            return None
        at, parts = token.end(), groups[-1]
        if token["open"]:
            groups.append([])
        elif token["close"]:
            if len(groups) == 1:
                return None
            inner = _joined(groups.pop())
            groups[-1].append(_PatternPart(f"({inner.text})", f"({inner.expanded})", inner.states))
        elif token["repeat"]:
            repeated = _repeated(parts.pop(), token) if repeatable else None
            if repeated is None:
                return None
            parts.append(repeated)
        else:
            parts.append(_PatternPart("|", "|") if token["bar"] else _single(token[0]))
        repeatable = bool(token["close"] or token["atom"])
    whole = _joined(groups[0])
    return whole if len(groups) == 1 and whole.states < _STATES_MAX else None


def _single(text: str) -> _PatternPart:
    text = re.sub(r"(?s)\\(.)", lambda escape: escape[0 if escape[1].isascii() else 1], text)
    rest = re.sub(r"(?s)\\.|\[", lambda match: r"\[" if match[0] == "[" else match[0], text[1:])
    return _PatternPart(text, text[0] + rest if text[0] == "[" else text, 1)


def _joined(parts: list[_PatternPart]) -> _PatternPart:
    return _PatternPart(
        "".join(part.text for part in parts),
        "".join(part.expanded for part in parts),
        sum(part.states for part in parts) + any(part.text == "|" for part in parts),
    )


def _repeated(part: _PatternPart, token: re.Match[str]) -> _PatternPart | None:
    low, high = _SIGNS.get(token["repeat"]) or _counts(token)
    if not low <= (low if high is None else high) <= _COUNT_MAX:
        return None
    optional = 1 if high is None else high - low
    if len(part.expanded) * (low + optional) > _EXPANDED_MAX:
        return None
    sign = token["repeat"] if token["low"] is None else f"{{{low},{'' if high is None else high}}}"
    return _PatternPart(
        part.text + sign,
        part.expanded * low + (part.expanded + ("*" if high is None else "?")) * optional,
        part.states * low + (part.states + 1) * optional,
    )


def _counts(token: re.Match[str]) -> tuple[int, int | None]:
    """Return the bounds of a count. Versions up to 0.2.0 read only its first four digits."""
    low = int(token["low"][:4])
    if not token["comma"]:
        return low, low
    return low, int(token["high"][:4]) if token["high"] else None
