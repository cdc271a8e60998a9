"""Finds the places where a record may contain a needle in other bytes than the needle's own.

A *disguise* is a JSON escape, a colour code, a character that folds to ASCII, or journald's array
of bytes. Some logs have one in every line, so it counts only if the bytes next to it fit a needle.
Finding the first disguise within a needle is enough, and the byte before that one is literal.
"""

import json
import re
from collections.abc import Callable, Collection, Iterable
from functools import partial
from itertools import pairwise, product
from string import ascii_lowercase, digits
from typing import NamedTuple

import stringzilla

from millstream_server.logs.line.folding import FOLDS_TO_ASCII, fold
from millstream_server.logs.line.formats.text import COLOUR
from millstream_server.logs.line.layers import BYTES_KEY
from millstream_server.search.scan.excerpts import Excerpts, excerpts_of
from millstream_server.search.scan.raw_bytes import (
    ESCAPE,
    Data,
    occurrences,
    zero_digits,
)

# With more places than this, a pass of a regular expression is faster than a match at each place.
_PLACES_MAX = 256
# The byte after a disguise. The group is empty if another disguise may follow.
_NEXT = rb"((?:(?!\\{1,64}+[^nrt\"])[^#\x1b\x80-\xff])?)"
_COLOUR = COLOUR.pattern.replace(r"\x1b", r"\x1b|\\u001[bB]").encode()
# An escaped code after a backslash is in nested JSON, where removing it would leave that backslash.
_USUAL_COLOURS = {
    b"\x1b[": rb"\x1b\[[0-9;]{0,32}m",
    b"\\u001b[": rb"\\u001b\[(?<!\\.{7})[0-9;]{0,32}m",
}
# A needle that begins like the end of a usual colour code. The group is its next byte.
_COMPLETES_COLOUR = re.compile(rb"[u0b\[;]*+m(.)")
# A disguise may itself be disguised, by an escape of these bytes or a colour code between these.
_IN_DISGUISES = f"{ascii_lowercase}{digits}\\#".encode()
_PAIRS_IN_DISGUISES = {
    *product(b"u0abcdef", b"0abcdef"),
    *pairwise(b"#0"),
    *pairwise(BYTES_KEY.lower().encode()),
}
# Every disguise has one of these bytes. Many logs have them only in the binary parts of batches.
_TELLTALES = bytes({*b"\\\x1b#[", *(character.encode()[0] for character in FOLDS_TO_ASCII)})
_NOT_PLAIN = bytes({*_TELLTALES, *range(0x80, 0x100)})
# A column of numbers may have the byte ESC in many consecutive entries, where it begins no code.
_IDLE_ESCAPES = re.compile(rb"(?:\x1b[^\[(\\#\x1b]{1,16}+)++")


def spellings_of(character: str) -> tuple[bytes, bytes]:
    """Return a non-ASCII character in UTF-8, and the last or only JSON escape for it."""
    return character.encode(), json.dumps(character)[-7:-1].encode()


def _colour_pattern(start: bytes) -> re.Pattern[bytes]:
    """The groups are the bytes before and after consecutive colour codes. The pattern begins with
    a literal, which is the only thing that ``re`` finds quickly."""
    return re.compile(
        rb"%b(?=[bB]?[\[(\\#\x1b])(?<=(.)(?=(?:%b){0,8}+%b).{%d})"
        % (re.escape(start), _COLOUR, _NEXT, len(start)),
        re.DOTALL,
    )


def _removable_colours(needles: Iterable[bytes]) -> dict[bytes, re.Pattern[bytes]]:
    """Return the patterns of the usual colour codes that cannot contain the start of a needle.

    Records have no separator, so one that ends in ``ESC[3`` and one that begins with ``money`` look
    like a code before ``oney``. A code therefore stays if such a needle may continue after it.
    """
    following = {found[1] for found in map(_COMPLETES_COLOUR.match, needles) if found}
    spellings = bytes(byte for byte in range(256) if zero_digits(bytes([byte])) in following)
    unless = b"(?![%b])" % re.escape(spellings + _TELLTALES) if following else b""
    return {start: re.compile(pattern + unless) for start, pattern in _USUAL_COLOURS.items()}


def may_have_disguises(data: Data) -> bool:
    """False if the data has no byte with which a disguise begins."""
    position: int = stringzilla.find_first_of(data, _TELLTALES)
    return position >= 0


def telltale_excerpts(data: Data) -> Excerpts | None:
    """Return excerpts that have all disguises of the data, or None if they would be large."""
    return excerpts_of(data, _TELLTALES)


class _Probe(NamedTuple):
    """One kind of disguise."""

    #: The start of every match.
    start: bytes
    pattern: re.Pattern[bytes]
    #: Takes the groups of a match, of which there are two or more.
    may_hide: Callable[..., bool]
    #: Bytes in which no match begins, although they begin with ``start``.
    skipped: re.Pattern[bytes] | None = None

    def at(self, data: Data, places: Iterable[int]) -> list[int]:
        match, may_hide = self.pattern.match, self.may_hide
        return [at for at in places if (found := match(data, at)) and may_hide(*found.groups(b""))]

    def anywhere(self, data: Data) -> list[int]:
        if (places := occurrences(data, self.start, _PLACES_MAX, self.skipped)) is not None:
            return places and self.at(data, places)
        hiding = {groups for groups in set(self.pattern.findall(data)) if self.may_hide(*groups)}
        matches = self.pattern.finditer(data) if hiding else ()
        return [found.start() for found in matches if found.groups(b"") in hiding]


class Disguises:
    """The disguises that may hide one of some lowered needles. None stands for any text."""

    def __init__(self, needles: Collection[bytes] | None) -> None:
        self._is_any = needles is None
        # Digits count as equal, as they do in the marks of formats.
        self._needles = [zero_digits(needle) for needle in needles or ()]
        self._bytes = set(b"".join([_IN_DISGUISES, *self._needles]))
        self._pairs = _PAIRS_IN_DISGUISES.union(*map(pairwise, self._needles))
        self._leading = {first for first, _ in self._pairs}
        self._removable_colours = _removable_colours(self._needles)
        self._folded = {
            spelling: fold(character).encode()
            for character in FOLDS_TO_ASCII
            if not set(fold(character).encode()).isdisjoint(b"".join(self._needles))
            for spelling in spellings_of(character)
        }
        key = BYTES_KEY.encode()
        not_text = re.compile(rb'(%b)([\\"#\x1b])(?<!(?=\\{0,8}+" ?: ?\\{0,8}+").)' % key)
        self._probes = [
            _Probe(key, not_text, lambda *_: True),
            _Probe(b"\x1b", _colour_pattern(b"\x1b"), self._splits, _IDLE_ESCAPES),
            _Probe(b"#033", _colour_pattern(b"#033"), self._splits),
        ]
        # The matches of these probes begin with ``ESCAPE`` in lowered data.
        self._escape_probes = [
            _Probe(b"\\u001", _colour_pattern(b"\\u001"), self._splits),
            _Probe(b"\\u00", re.compile(rb"\\u00([2-7])([0-9a-fA-F])"), self._escapes),
            *self._folding_probes(),
        ]

    def harmless_excerpts(self, data: Data) -> Excerpts | None:
        """Return excerpts that have only ASCII between them, if the data has no disguises."""
        excerpts = excerpts_of(data, _NOT_PLAIN)
        if excerpts is None or self._positions(excerpts.joined, excerpts.lowered):
            return None
        return excerpts

    def positions_in(self, data: Data, lowered: bytes, excerpts: Excerpts | None) -> list[int]:
        """Return the positions of the disguises. The digits of ``lowered`` do not matter.
        ``excerpts`` is ``telltale_excerpts(data)``."""
        if excerpts is not None and not self._positions(excerpts.joined, excerpts.lowered):
            return []
        if excerpts is None and self._has_only_harmless_colours(data):
            return []
        return self._positions(data, lowered)

    def _has_only_harmless_colours(self, data: Data) -> bool:
        """True if the data has many colour codes, and removing them reveals neither a needle nor
        a disguise. This is several times faster than looking at each code."""
        for start, pattern in self._removable_colours.items():
            if not self._is_any and stringzilla.count(data, start) > _PLACES_MAX:
                pieces = pattern.split(data)
                plain = b"".join(pieces)
                joined, apart = zero_digits(plain), zero_digits(b"\0".join(pieces))
                count = partial(stringzilla.count, allowoverlap=True)
                return all(
                    count(joined, needle) == count(apart, needle) for needle in self._needles
                ) and not self._positions(plain, joined)
        return False

    def _positions(self, data: Data, lowered: bytes) -> list[int]:
        positions = [position for probe in self._probes for position in probe.anywhere(data)]
        places = occurrences(lowered, ESCAPE, _PLACES_MAX)
        for probe in self._escape_probes if places != [] else ():
            positions += probe.anywhere(data) if places is None else probe.at(data, places)
        return positions

    def _folding_probes(self) -> Iterable[_Probe]:
        by_start: dict[bytes, list[bytes]] = {}
        for spelling in self._folded:
            starts = {spelling[:2]}
            if spelling.startswith(ESCAPE):
                hexadecimal = spelling[2:4] if spelling[2:4].isdigit() else spelling[2:3]
                starts = {ESCAPE + hexadecimal, ESCAPE + hexadecimal.upper()}
            for start in starts:
                by_start.setdefault(start, []).append(re.escape(spelling))
        for start, spellings in by_start.items():
            pattern = rb"%b(?<=(?:(?<=(.))|\A)(?=((?i:%b))%b).{%d})"
            pattern %= re.escape(start), b"|".join(spellings), _NEXT, len(start)
            yield _Probe(start, re.compile(pattern, re.DOTALL), self._folds)

    def _escapes(self, high: bytes, low: bytes) -> bool:
        return self._is_any or zero_digits(bytes([int(high + low, 16)]))[0] in self._bytes

    def _splits(self, before: bytes, after: bytes) -> bool:
        # After a backslash, the code is in nested JSON, and the byte before it is not known.
        if self._is_any or before == b"\\":
            return True
        pair = tuple(zero_digits(before + after))
        return pair in self._pairs if after else pair[0] in self._leading

    def _folds(self, before: bytes, spelling: bytes, after: bytes) -> bool:
        folded = self._folded[spelling.lower()]
        # On each side, a needle either continues or has its end within the character.
        return (
            before == b"\\"
            or tuple(zero_digits(before + folded[:1])) in self._pairs
            or any(needle[0] in folded for needle in self._needles)
        ) and (
            not after
            or tuple(zero_digits(folded[-1:] + after)) in self._pairs
            or any(needle[-1] in folded for needle in self._needles)
        )
