"""Finds the records that may match a query in raw bytes, without parsing them.

A *needle* is a byte string in lower case. The search is exact in one direction: a record without a
needle cannot match. JSON may write any character as an escape, so needles avoid the characters that
are commonly escaped. A record with an escape of any other ASCII character is always a candidate.

StringZilla's vectorized functions are six to nine times faster than those of ``bytes``.
"""

import json
import re
from bisect import bisect_right
from collections.abc import Sequence

import stringzilla

from millstream_server.broker.search.query.folding import fold
from millstream_server.broker.search.query.levels import SEVERITY_NUMBER, SEVERITY_RANKS
from millstream_server.broker.search.query.terms import Required, Severities

Needles = Sequence[bytes]

_LOWER_CASE = bytes(range(256)).lower()
# Printable ASCII, except for the characters that have a short escape.
_PLAIN = re.compile(r'[^\x00-\x1f"/\\\x7f-\U0010ffff]+')
_ESCAPE = b"\\u00"
_ESCAPES_OF_PLAIN = [_ESCAPE + digit.encode() for digit in "234567"]
# Each set costs a pass over the data.
_SETS_MAX = 4
_SEVERITY_NUMBER = SEVERITY_NUMBER.encode()
# The most frequent severity numbers. None of them is the start of another severity number.
_USUAL_SEVERITIES = ("9", "17", "13", "5", "21")


def lower_case(data: bytes) -> bytes:
    """Return the data with its ASCII letters in lower case."""
    lowered: bytes = stringzilla.translate(data, _LOWER_CASE)
    return lowered


class Prefilter:
    """Sets of needles. A matching record contains a needle of every set."""

    def __init__(self, required: Required) -> None:
        sets = []
        for texts in required:
            each = [_spellings(fold(text)) for text in texts if isinstance(text, str)]
            numbers = {n for one in texts if isinstance(one, Severities) for n in one.numbers}
            if all(each):
                needles = _without_longer({needle for one in each for needle in one})
                sets.append((needles, _SeverityNeedles(numbers) if numbers else None))
        self._sets = sets[:_SETS_MAX]

    def rarest_in(self, lowered: bytes) -> Needles | None:
        """Return the needles of the set that occurs least often in the data. An empty result means
        that no record can match. None means that any record can."""
        rarest, fewest = None, len(lowered) + 1
        for needles, severities in self._sets:
            if severities is not None:
                needles = [*needles, *severities.needles_in(lowered)]
            counts = {needle: stringzilla.count(lowered, needle) for needle in needles}
            if rarest is None or sum(counts.values()) < fewest:
                rarest, fewest = [one for one in needles if counts[one]], sum(counts.values())
            if not fewest:
                break
        if rarest is not None and stringzilla.contains(lowered, _ESCAPE):
            rarest += [one for one in _ESCAPES_OF_PLAIN if stringzilla.contains(lowered, one)]
        return rarest


class _SeverityNeedles:
    """Finds the needles for some severity numbers. Every line from OTLP has the field, so its name
    alone would make all of these lines candidates."""

    def __init__(self, numbers: set[str]) -> None:
        self._usual = {
            f'{SEVERITY_NUMBER}": {one}'.encode(): one in numbers for one in _USUAL_SEVERITIES
        }
        wanted = "|".join(sorted(numbers, reverse=True))
        others = "|".join(one for one in SEVERITY_RANKS if one not in numbers) or "0"
        # Skips the field where it plainly has another number. Matches a wanted number together with
        # the name, and only the name in any other case, such as unusual white space.
        self._pattern = re.compile(
            f'{SEVERITY_NUMBER}(?!": ?(?:{others})[,}}])(?:": ?(?:{wanted}))?'.encode()
        )

    def needles_in(self, lowered: bytes) -> set[bytes]:
        """Use the pattern only if the usual spellings do not account for every occurrence of the
        field, because it takes as long as twenty counts."""
        needles, unexplained = set(), stringzilla.count(lowered, _SEVERITY_NUMBER)
        for spelling, is_wanted in self._usual.items():
            if not unexplained:
                break
            count = stringzilla.count(lowered, spelling)
            unexplained -= count
            if count and is_wanted:
                needles.add(spelling)
        return set(self._pattern.findall(lowered)) if unexplained else needles


def items_with(needles: Needles, lowered: bytes, ends: Sequence[int]) -> set[int]:
    """Return the indexes of the items in which a needle begins. The items are adjacent in the data,
    and ``ends`` has the position after each."""
    found = set()
    for needle in needles:
        position = 0
        while (position := stringzilla.find(lowered, needle, position)) >= 0:
            index = bisect_right(ends, position)
            found.add(index)
            position = ends[index]
    return found


def _spellings(folded: str) -> list[bytes]:
    """Return needles of which at least one occurs wherever the text does, or none if there are no
    such needles."""
    longest = max(_PLAIN.findall(folded), key=len, default="")
    # The replacement character also stands for bytes that are not valid UTF-8.
    other = next((one for one in folded if one > "\x7f" and one != "\ufffd"), "")
    if len(longest) >= 3 or not other:
        return [longest.encode()] if longest else []
    characters = {one for one in (other, other.upper()) if fold(one) == other}
    return [form.encode() for one in characters for form in (one, json.dumps(one)[1:-1])]


def _without_longer(needles: set[bytes]) -> list[bytes]:
    """Drop the needles that contain another one."""
    return sorted(one for one in needles if not any(other in one for other in needles - {one}))
