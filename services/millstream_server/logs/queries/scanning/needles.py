"""Finds the records that may match a query in raw bytes, without parsing them.

A *needle* is a byte string in lower case. The search is exact in one direction: a record without a
needle cannot match. JSON may write any character as an escape, so needles avoid the characters that
are commonly escaped. A record with an escape of any other ASCII character is always a candidate.

StringZilla's vectorized functions are six to nine times faster than those of ``bytes``.
"""

import json
import re

import stringzilla

from millstream_server.logs.line.folding import fold
from millstream_server.logs.line.levels import SEVERITY_NUMBER, SEVERITY_RANKS
from millstream_server.logs.queries.language.terms import Required, Severities

_LOWER_CASE = bytes(range(256)).lower()
# Printable ASCII, except for the characters that have a short escape.
_PLAIN = re.compile(r"[ !#-.0-\[\]-~]+")
_ESCAPE = b"\\u00"
_ESCAPES_OF_PLAIN = [_ESCAPE + digit.encode() for digit in "234567"]
# Finding the rarest set costs a pass over the data for each needle, so it is not done every time.
_SETS_MAX = 4
_CALLS_PER_CHOICE = 16
# If needles are closer together than this, decoding all records is cheaper than locating them.
_DENSE_BYTES = 100
_SEVERITY_NUMBER = SEVERITY_NUMBER.encode()
# The most frequent severity numbers. None of them is the start of another severity number.
_USUAL_SEVERITIES = ("9", "17", "13", "5", "21")


class Prefilter:
    """Sets of needles. A matching record contains a needle of every set."""

    def __init__(self, required: Required) -> None:
        sets: list[_NeedleSet] = []
        for texts in required:
            each = [_spellings(fold(text)) for text in texts if isinstance(text, str)]
            numbers = {n for text in texts if isinstance(text, Severities) for n in text.numbers}
            if all(each):
                needles = _without_longer({needle for spellings in each for needle in spellings})
                sets.append((needles, _SeverityNeedles(numbers) if numbers else None))
        self._sets = sets[:_SETS_MAX]
        self._calls = 0

    def positions_in(self, data: bytes | memoryview) -> list[int] | None:
        """Return the ascending positions of the needles of one set. A record that covers none of
        them cannot match. None means that any record can."""
        if not self._sets:
            return None
        lowered: bytes = stringzilla.translate(data, _LOWER_CASE)
        if self._calls % _CALLS_PER_CHOICE == 0 and len(self._sets) > 1:
            self._sets.sort(key=lambda needle_set: _count(_needles(needle_set, lowered), lowered))
        self._calls += 1
        needles = _needles(self._sets[0], lowered)
        if stringzilla.contains(lowered, _ESCAPE):
            needles = [*needles, *_ESCAPES_OF_PLAIN]
        positions, positions_max = [], 1 + len(lowered) // _DENSE_BYTES
        for needle in needles:
            position = -1
            while (position := stringzilla.find(lowered, needle, position + 1)) >= 0:
                positions.append(position)
                if len(positions) > positions_max:
                    return None
        return sorted(positions)


def _needles(needle_set: "_NeedleSet", lowered: bytes) -> list[bytes]:
    needles, severities = needle_set
    return needles if severities is None else [*needles, *severities.needles_in(lowered)]


def _count(needles: list[bytes], lowered: bytes) -> int:
    return sum(stringzilla.count(lowered, needle) for needle in needles)


class _SeverityNeedles:
    """Finds the needles for some severity numbers. Every line from OTLP has the field, so its name
    alone would make all of these lines candidates."""

    def __init__(self, numbers: set[str]) -> None:
        self._usual = {
            f'{SEVERITY_NUMBER}": {text}'.encode(): text in numbers for text in _USUAL_SEVERITIES
        }
        wanted = "|".join(sorted(numbers, reverse=True))
        others = "|".join(text for text in SEVERITY_RANKS if text not in numbers) or "0"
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


_NeedleSet = tuple[list[bytes], _SeverityNeedles | None]


def _spellings(folded: str) -> list[bytes]:
    """Return needles of which at least one occurs wherever the text does, or none if there are no
    such needles."""
    longest = max(_PLAIN.findall(folded), key=len, default="")
    # The replacement character also stands for bytes that are not valid UTF-8.
    other = next((char for char in folded if char > "\x7f" and char != "\ufffd"), "")
    if len(longest) >= 3 or not other:
        return [longest.encode()] if longest else []
    characters = {char for char in (other, other.upper()) if fold(char) == other}
    return [form.encode() for char in characters for form in (char, json.dumps(char)[1:-1])]


def _without_longer(needles: set[bytes]) -> list[bytes]:
    """Drop the needles that contain another one."""
    return sorted(text for text in needles if not any(other in text for other in needles - {text}))
