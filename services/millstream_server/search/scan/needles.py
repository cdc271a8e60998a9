"""Finds the records that may match a query in raw bytes, without parsing them.

A *needle* is a byte string in lower case. The search is exact in one direction: a record that has
neither a needle nor a disguise of one cannot match. Needles avoid the characters for which JSON has
a short escape, so they stay the same however often a line is wrapped in JSON.
"""

import re
from collections.abc import Sequence
from functools import cache, cached_property
from itertools import islice

from millstream_server.logs.line.folding import characters_folding_to, fold
from millstream_server.search.language.requirements import Clue, LevelNumbers, Mark, Required
from millstream_server.search.scan.absent_texts import AbsentTexts
from millstream_server.search.scan.disguises import (
    Disguises,
    may_have_disguises,
    spellings_of,
    telltale_excerpts,
)
from millstream_server.search.scan.excerpts import MARGIN_BYTES
from millstream_server.search.scan.level_numbers import LevelNumberNeedles
from millstream_server.search.scan.raw_bytes import Data, lower, occurrences, zero_digits
from millstream_server.storage.batches.kafka_records import Fields

#: An ASCII letter with this bit is in lower case.
CASE_BIT = 0x20
# Printable ASCII, except for the characters that have a short escape.
_PLAIN = re.compile(r"[ !#-.0-\[\]-~]+")
# The replacement character also stands for bytes that are not valid UTF-8.
_NOT_ASCII = re.compile(r"[^\x00-\x7f\ufffd\ud800-\udfff]")
# Finding the rarest set costs a pass over the data for each needle, so it is not done every time.
_SETS_MAX = 4
_CALLS_PER_CHOICE = 16
# Data that is not mostly plain text is usually followed by more, so this many calls do not check.
_CALLS_WITHOUT_EXCERPTS = 3
# If needles are closer together than this, decoding all records is cheaper than locating them.
_DENSE_BYTES = 100
# If marks are closer together than this, their pattern is cheaper than parsing their records.
_DENSE_MARK_BYTES = 16_000
# Marks are often in records that are candidates anyway, as "exception" is in errors. Each such
# candidate allows another mark, up to this multiple of the usual number.
_SHARED_MARKS_FACTOR = 3


class Prefilter:
    """Sets of needles. A matching record contains a needle of every set."""

    def __init__(self, required: Required) -> None:
        usable = (
            clues
            for clues in required
            if all(_needles_for(clue) for clue in clues if isinstance(clue, str))
        )
        self._sets = [_NeedleSet(clues) for clues in islice(usable, _SETS_MAX)]
        self._calls = 0

    def positions_in(self, data: Data, caseless: Data | None = None) -> list[int] | None:
        """Return the ascending positions of the needles of one set. A record that covers none of
        them cannot match. None means that any record can.

        A caller that knows the data to have no disguises can pass ``caseless``, which is faster.
        That is the data with ``CASE_BIT`` set in every byte.
        """
        if not self._sets:
            return None
        count_max = 1 + len(data) // _DENSE_BYTES
        tried = self._sets[: 1 if self._calls % _CALLS_PER_CHOICE else None]
        self._calls += 1
        rarest = None
        for index, needle_set in enumerate(tried):
            if (positions := needle_set.positions_in(data, caseless, count_max)) is not None:
                self._sets.insert(0, self._sets.pop(index))
                rarest, count_max = sorted(positions), len(positions) - 1
                if not positions:
                    break
        return rarest

    def excludes(self, candidate: Fields) -> bool:
        """True if a record cannot match because it lacks the needles of a set other than the
        rarest one. This is much faster than parsing it."""
        if len(self._sets) < 2:
            return False
        _, _, key, value, headers = candidate
        data = (value or b"") + (key or b"")
        if headers:
            data += b"".join([name.encode() + (content or b"") for name, content in headers])
        for needle_set in self._sets[1:]:
            if not needle_set.may_be_spelled_in(data):
                return not may_have_disguises(data)
        return False


class _NeedleSet:
    def __init__(self, clues: Sequence[Clue]) -> None:
        self._needles = _without_longer(
            {needle for clue in clues if isinstance(clue, str) for needle in _needles_for(clue)}
        )
        self._marks = [
            (clue.text, re.compile(clue.pattern) if clue.pattern else None)
            for clue in dict.fromkeys(clues)
            if isinstance(clue, Mark) and (b"0" in clue.text or clue.text not in self._needles)
        ]
        numbers: dict[bytes, set[str]] = {}
        for clue in clues:
            if isinstance(clue, LevelNumbers):
                numbers.setdefault(clue.key.encode(), set()).update(clue.numbers)
        self._level_numbers = {key: LevelNumberNeedles(key, numbers[key]) for key in numbers}
        self._texts = [*self._needles, *(mark for mark, _ in self._marks), *numbers]
        # Marks need data with zeros for digits, which also serves needles that have no digits.
        has_digits = any(re.search(rb"\d", needle) for needle in self._needles)
        self._lower = lower if has_digits else zero_digits
        self._suits_excerpts = not (self._marks or numbers) and all(
            len(needle) <= MARGIN_BYTES for needle in self._needles
        )
        self._caseless_needles = []
        if not (self._marks or numbers) and _PLAIN.fullmatch(
            b"".join(self._needles).decode("latin-1")
        ):
            self._caseless_needles = [
                bytes(byte | CASE_BIT for byte in needle) for needle in self._needles
            ]
        self._calls_without_excerpts = 0
        self._lower_record = zero_digits if self._marks else lower
        # The keys of levels come first, because most lines have one.
        self._record_texts = list(map(self._lower_record, dict.fromkeys([*numbers, *self._texts])))

    @cached_property
    def _disguises(self) -> Disguises:
        return Disguises(self._texts)

    @cached_property
    def _absent_texts(self) -> AbsentTexts:
        return AbsentTexts(self._texts)

    def may_be_spelled_in(self, record: bytes) -> bool:
        """False if only a disguise could give a record one of the clues."""
        lowered = self._lower_record(record)
        for text in self._record_texts:  # noqa: SIM110 (a generator takes longer than the search)
            if lowered.find(text) >= 0:
                return True
        return False

    def positions_in(self, data: Data, caseless: Data | None, count_max: int) -> list[int] | None:
        """Return the positions in any order, or None if there are more than ``count_max``."""
        if caseless is not None and self._caseless_needles:
            return _occurrences(
                [(caseless, needle) for needle in self._caseless_needles], count_max
            )
        if self._calls_without_excerpts:
            self._calls_without_excerpts -= 1
        elif self._suits_excerpts:
            if excerpts := self._disguises.harmless_excerpts(data):
                return excerpts.occurrences_in_data(self._needles, count_max)
            self._calls_without_excerpts = _CALLS_WITHOUT_EXCERPTS
        return self._positions_in_lowered(data, count_max)

    def _positions_in_lowered(self, data: Data, count_max: int) -> list[int] | None:
        lowered = self._lower(data)
        needs_zeroed = self._marks or self._level_numbers
        zeroed = zero_digits(data) if needs_zeroed and self._lower is lower else lowered
        excerpts = telltale_excerpts(data)
        absent = self._absent_texts.absent_from(data, zeroed) if self._marks else set()
        searches: list[tuple[Data, bytes]] = [
            (lowered, needle) for needle in self._needles if needle not in absent
        ]
        for key, numbers in self._level_numbers.items():
            if key not in absent:
                searches += [
                    (data, needle) for needle in numbers.needles_in(data, zeroed, excerpts)
                ]
        if (positions := _occurrences(searches, count_max)) is None:
            return None
        if self._marks:
            sparse_max = len(data) // _DENSE_MARK_BYTES
            sparse_max += min(len(positions), _SHARED_MARKS_FACTOR * sparse_max)
            if (found := self._marked(data, zeroed, absent, sparse_max, count_max)) is None:
                return None
            positions += found
        positions += self._disguises.positions_in(data, lowered, excerpts)
        return positions if len(positions) <= count_max else None

    def _marked(
        self, data: Data, zeroed: bytes, absent: set[bytes], sparse_max: int, count_max: int
    ) -> list[int] | None:
        positions, patterns = [], set()
        for mark, pattern in self._marks:
            if mark in absent:
                continue
            marks_max = sparse_max if pattern else count_max
            if (found := occurrences(zeroed, mark, marks_max)) is not None:
                positions += found
            elif pattern:
                patterns.add(pattern)
            else:
                return None
        if not patterns:
            return positions
        lowered = lower(data)
        for pattern in patterns:
            # Matches may overlap, since one can begin in the record before another.
            start = 0
            while len(positions) <= count_max and (match := pattern.search(lowered, start)):
                positions.append(match.start())
                start = match.start() + 1
        return positions + _any_disguises().positions_in(data, lowered, telltale_excerpts(data))


def _occurrences(searches: list[tuple[Data, bytes]], count_max: int) -> list[int] | None:
    positions: list[int] = []
    for data, needle in searches:
        if (found := occurrences(data, needle, count_max - len(positions))) is None:
            return None
        positions += found
    return positions


@cache
def _any_disguises() -> Disguises:
    return Disguises(None)


def _needles_for(text: str) -> list[bytes]:
    """Return needles of which at least one occurs wherever the text does, or none if there are no
    such needles."""
    folded = fold(text)
    longest = max(_PLAIN.findall(folded), key=len, default="")
    if len(longest) >= 3 or not (others := _NOT_ASCII.findall(folded)):
        return [longest.encode()] if longest else []
    characters = min(map(characters_folding_to, others), key=len)
    return [lower(spelling) for character in characters for spelling in spellings_of(character)]


def _without_longer(needles: set[bytes]) -> list[bytes]:
    """Drop the needles that contain another one."""
    return sorted(text for text in needles if not any(other in text for other in needles - {text}))
