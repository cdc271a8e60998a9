"""Finds the places at which a long line can be cut without hiding a secret from a mask. No I/O.

A policy examines each record separately, so a secret must stay in one piece with the text that
identifies it. Senders do not know the policies, and therefore treat every value as a secret. In
this line, a cut is allowed only at the marks::

    login failed, {"user": "ann", "password": "a, b"} with Bearer abc and card 4111 1111 1111 1111
          ^       ^               ^                   ^    ^          ^   ^    ^

The logging handler, ``millstream ship`` and the brokers all use these rules.
"""

import re
from itertools import filterfalse

#: A longer value may be cut. This is the largest HTTP header that most servers accept.
VALUE_LENGTH_MAX = 16 * 1024

# The next word is a secret, as in `Bearer abc`, `--password abc` and `IDENTIFIED BY 'abc'`.
_INTRODUCERS = (
    *("bearer", "basic", "token", "key", "secret", "password", "passwd", "passphrase", "pwd"),
    *("is", "by"),
)
_AFTER_INTRODUCER = "|".join(rf"(?<={word}\s)" for word in _INTRODUCERS)
_BETWEEN_WORDS = re.compile(
    r"""\s(?=\S)|,(?=\S)|[\u3001\u3002\uff0c]""",  # The last three are CJK punctuation.
    re.ASCII,
)
# These are used only in text that has none of those.
_WITHIN_WORDS = re.compile(r"[;&|]|>(?=<)")

_QUOTED = r"""(?P<quote>\\{0,7}+["']).*?(?:(?<!\\)(?P=quote)|\Z)"""
# A short value without quotes may have punctuation. In a longer run, it separates further values.
_BARE = r"""[^\s"]{0,128}+(?![^\s"])|."""
# An object or an array, which may have two more levels.
_BRACKETS = r"[{\[](?:[^{}\[\]]++|%s)*+(?:[}\]]|\Z)"
_BRACKETED = _BRACKETS % (_BRACKETS % (_BRACKETS % "(?!)"))
# Each match begins with the character before the first position that it protects. It consumes only
# that character, because values may be nested, and because a quote may only seem to begin a value.
_PROTECTED = re.compile(
    rf"""[\s:=-](?:
        (?<=\d\s)(?=(?P<digits>\d))
        | (?<=\s)(?=(?P<sign>[:=]))
        | (?<=:)(?=(?P<url>//[^\s/@]*+@))
        | (?<=-)(?=(?P<pem>----BEGIN(?:[^-]++|-(?!----(?:BEGIN|END)))*+(?:-----END[^-]*+-*+|\Z)))
        | (?:(?<=[:=])|{_AFTER_INTRODUCER})(?=(?P<value>>?\s*+(?:{_QUOTED}|{_BRACKETED}|{_BARE})))
    )""",
    re.ASCII | re.DOTALL | re.IGNORECASE | re.VERBOSE,
)


def cut_points(
    text: str, first: int, last: int, value_length_max: int = VALUE_LENGTH_MAX
) -> list[int]:
    """Return the allowed positions from ``first`` to ``last``, in ascending order. Positions within
    a longer value than ``value_length_max`` are allowed, unless a nested value protects them."""
    start = max(0, first - 1 - value_length_max)
    window = text[start : last + value_length_max + 2]
    is_protected = bytearray(len(window) + 1)
    for found in _PROTECTED.finditer(window):
        begin, end = found.span(found.lastgroup or 0)
        if begin > last - start:
            break
        if end - begin <= value_length_max:
            is_protected[begin:end] = b"\1" * (end - begin)
    for separator in (_BETWEEN_WORDS, _WITHIN_WORDS):
        matches = separator.finditer(window, max(0, first - 1 - start), last - start + 1)
        ends = map(re.Match.end, matches)
        points = [start + end for end in filterfalse(is_protected.__getitem__, ends)]
        points = [point for point in points if point <= last]
        if points:
            return points
    return []
