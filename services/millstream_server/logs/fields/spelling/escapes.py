r"""Finds the escapes that may hide a required literal from a plain search for its bytes.

An *escape* is anything that makes the stored bytes differ from the text that a query sees. All of
these records contain the word ``disk``::

    d\u0069sk                      a JSON escape
    di\x1b[0msk                    a colour code, which the parser removes
    dis + the Kelvin sign          a character that folds to ASCII
    "MESSAGE":[100,105,115,107]    journald's array of bytes

Some logs have a colour code in every line, so an escape counts only if it fits a literal. The code
above counts because ``i`` and ``s`` are adjacent in ``disk``. A code between ``o`` and a space does
not.

A literal may have several escapes, but one of them is enough to make the record a candidate. So the
checks need to recognize only the first, and can assume that the byte before it stands for itself.
"""

import json
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import cache, partial
from itertools import islice, pairwise, product, starmap
from string import ascii_lowercase, digits
from typing import NamedTuple

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.fields.spelling.excerpts import Excerpts, excerpts_of
from millstream_server.logs.fields.spelling.raw_bytes import (
    UNICODE_ESCAPE,
    Data,
    occurrences,
    zero_digits,
)
from millstream_server.logs.formats.folding import FOLDS_TO_ASCII, fold
from millstream_server.logs.formats.text import COLOUR

# With more places than this, a pass of a regular expression is faster than a match at each place.
_PLACES_MAX = 256
# The byte after an escape. The group is empty if another escape may follow.
_NEXT_BYTE = rb"((?:(?!\\{1,64}+[^nrt\"])[^#\x1b\x80-\xff])?)"
_COLOUR = COLOUR.pattern.replace(r"\x1b", r"\x1b|\\u001[bB]").encode()
# An escaped code after a backslash is in nested JSON, where removing it would leave that backslash.
_USUAL_COLOURS = {
    b"\x1b[": rb"\x1b\[[0-9;]{0,32}m",
    b"\\u001b[": rb"\\u001b\[(?<!\\.{7})[0-9;]{0,32}m",
}
# A literal that begins like the end of a usual colour code. The group is its next byte.
_COMPLETES_COLOUR = re.compile(rb"[u0b\[;]*+m(.)")
# An escape may itself be hidden, by a JSON escape of these bytes or a colour code in these pairs.
_BYTES_IN_ESCAPES = f"{ascii_lowercase}{digits}\\#".encode()
_PAIRS_IN_ESCAPES = {
    *product(b"u0abcdef", b"0abcdef"),
    *pairwise(b"#0"),
    *pairwise(BYTES_KEY.lower().encode()),
}
# Every escape has one of these bytes. Many logs have them only in the binary parts of batches.
_ESCAPE_BYTES = bytes({*b"\\\x1b#[", *(character.encode()[0] for character in FOLDS_TO_ASCII)})
_NOT_PLAIN = bytes({*_ESCAPE_BYTES, *range(0x80, 0x100)})
# A column of numbers may have the byte ESC in many consecutive entries, where it begins no code.
_ESC_WITHOUT_CODE = re.compile(rb"(?:\x1b[^\[(\\#\x1b]{1,16}+)++")


def spellings_of(character: str) -> tuple[bytes, bytes]:
    """Return a non-ASCII character in UTF-8, and the last or only JSON escape for it."""
    return character.encode(), json.dumps(character)[-7:-1].encode()


def _colour_pattern(start: bytes) -> re.Pattern[bytes]:
    """The groups are the bytes before and after consecutive colour codes. The pattern begins with
    a literal, which is the only thing that ``re`` finds quickly."""
    return re.compile(
        rb"%b(?=[bB]?[\[(\\#\x1b])(?<=(.)(?=(?:%b){0,8}+%b).{%d})"
        % (re.escape(start), _COLOUR, _NEXT_BYTE, len(start)),
        re.DOTALL,
    )


def _removable_colours(literals: Iterable[bytes]) -> dict[bytes, re.Pattern[bytes]]:
    """Return the patterns of the usual colour codes that cannot contain the start of a literal.

    Records have no separator, so one that ends in ``ESC[3`` and one that begins with ``money`` look
    like a code before ``oney``. A code therefore stays if such a literal may continue after it.
    """
    following = {found[1] for found in map(_COMPLETES_COLOUR.match, literals) if found}
    spellings = bytes(byte for byte in range(256) if zero_digits(bytes([byte])) in following)
    unless = b"(?![%b])" % re.escape(spellings + _ESCAPE_BYTES) if following else b""
    return {start: re.compile(pattern + unless) for start, pattern in _USUAL_COLOURS.items()}


class _EscapeKind(NamedTuple):
    """How to find one kind of escape, and to decide whether it may hide a literal."""

    #: The start of every match.
    start: bytes
    pattern: re.Pattern[bytes]
    #: Decides by the groups of a match, of which there are two or more.
    may_hide: Callable[..., bool]
    #: Bytes in which no match begins, although they begin with ``start``.
    skipped: re.Pattern[bytes] | None = None

    def at(self, data: Data, places: Iterable[int]) -> list[int]:
        """Return those places at which an escape of this kind may hide a literal."""
        match = self.pattern.match
        may_hide = self.may_hide
        return [at for at in places if (found := match(data, at)) and may_hide(*found.groups(b""))]

    def anywhere(self, data: Data) -> Iterator[int]:
        """Like ``at``, for all places in the data. A caller that stops early saves the rest."""
        places = occurrences(data, self.start, _PLACES_MAX, self.skipped)
        if places is not None:
            yield from self.at(data, places)
            return
        may_hide = cache(self.may_hide)
        sample = islice(self.pattern.finditer(data), _PLACES_MAX + 1)
        first = {found.groups(b"") for found in sample}
        # If the first escapes are harmless, usually all are, which ``findall`` shows much faster.
        if any(starmap(may_hide, first)) or (
            first and any(starmap(may_hide, set(self.pattern.findall(data))))
        ):
            matches = self.pattern.finditer(data)
            yield from (found.start() for found in matches if may_hide(*found.groups(b"")))


class EscapeFinder:
    """Finds the escapes that may hide one of some lowered literals. None stands for any text."""

    def __init__(self, literals: Collection[bytes] | None) -> None:
        self._is_any = literals is None
        # Digits count as equal, as they do in format literals.
        self._literals = [zero_digits(literal) for literal in literals or ()]
        # The bytes, and the pairs of adjacent bytes, that an escape could hide.
        self._bytes = set(b"".join([_BYTES_IN_ESCAPES, *self._literals]))
        self._pairs = _PAIRS_IN_ESCAPES.union(*map(pairwise, self._literals))
        self._leading = {first for first, _ in self._pairs}
        self._removable_colours = _removable_colours(self._literals)
        self._folded = {
            spelling: fold(character).encode()
            for character in FOLDS_TO_ASCII
            if not set(fold(character).encode()).isdisjoint(b"".join(self._literals))
            for spelling in spellings_of(character)
        }
        key = BYTES_KEY.encode()
        not_text = re.compile(rb'(%b)([\\"#\x1b])(?<!(?=\\{0,8}+" ?: ?\\{0,8}+").)' % key)
        self._kinds = [
            _EscapeKind(key, not_text, lambda *_: True),
            _EscapeKind(b"\x1b", _colour_pattern(b"\x1b"), self._may_split, _ESC_WITHOUT_CODE),
            _EscapeKind(b"#033", _colour_pattern(b"#033"), self._may_split),
        ]
        # The matches of these kinds begin with ``UNICODE_ESCAPE`` in lowered data.
        self._unicode_kinds = [
            _EscapeKind(b"\\u001", _colour_pattern(b"\\u001"), self._may_split),
            _EscapeKind(b"\\u00", re.compile(rb"\\u00([2-7])([0-9a-fA-F])"), self._is_wanted_byte),
            *self._folding_kinds(),
        ]

    def harmless_excerpts(self, data: Data) -> Excerpts | None:
        """Return excerpts that have only ASCII between them, if the data has no escapes."""
        excerpts = excerpts_of(data, _NOT_PLAIN)
        if excerpts is None or self._has_any(excerpts.joined, excerpts.lowered):
            return None
        return excerpts

    def positions_in(self, data: Data, lowered: bytes, count_max: int) -> list[int] | None:
        """Return the positions of the escapes, or None if there are more than ``count_max``. The
        digits of ``lowered`` do not matter."""
        if self._has_only_harmless_colours(data):
            return []
        positions = list(islice(self._positions(data, lowered), count_max + 1))
        return positions if len(positions) <= count_max else None

    def _has_only_harmless_colours(self, data: Data) -> bool:
        """True if the data has many colour codes, and removing them reveals neither a literal nor
        an escape. This is several times faster than looking at each code."""
        for start, pattern in self._removable_colours.items():
            if not self._is_any and byte_kernels.count(data, start) > _PLACES_MAX:
                pieces = pattern.split(data)
                plain = b"".join(pieces)
                joined = zero_digits(plain)
                apart = zero_digits(b"\0".join(pieces))
                count = partial(byte_kernels.count, allowoverlap=True)
                return all(
                    count(joined, literal) == count(apart, literal) for literal in self._literals
                ) and not self._has_any(plain, joined)
        return False

    def _has_any(self, data: Data, lowered: bytes) -> bool:
        return next(self._positions(data, lowered), None) is not None

    def _positions(self, data: Data, lowered: bytes) -> Iterator[int]:
        for kind in self._kinds:
            yield from kind.anywhere(data)
        places = occurrences(lowered, UNICODE_ESCAPE, _PLACES_MAX)
        if places != []:
            for kind in self._unicode_kinds:
                yield from kind.anywhere(data) if places is None else kind.at(data, places)

    def _folding_kinds(self) -> Iterable[_EscapeKind]:
        """Yield the kinds for the characters that fold to ASCII, in UTF-8 and in JSON."""
        by_start: dict[bytes, list[bytes]] = {}
        for spelling in self._folded:
            starts = {spelling[:2]}
            if spelling.startswith(UNICODE_ESCAPE):
                hexadecimal = spelling[2:4] if spelling[2:4].isdigit() else spelling[2:3]
                starts = {UNICODE_ESCAPE + hexadecimal, UNICODE_ESCAPE + hexadecimal.upper()}
            for start in starts:
                by_start.setdefault(start, []).append(re.escape(spelling))
        for start, spellings in by_start.items():
            pattern = rb"%b(?<=(?:(?<=(.))|\A)(?=((?i:%b))%b).{%d})"
            pattern %= re.escape(start), b"|".join(spellings), _NEXT_BYTE, len(start)
            yield _EscapeKind(start, re.compile(pattern, re.DOTALL), self._may_fold_into)

    def _is_wanted_byte(self, high: bytes, low: bytes) -> bool:
        """True if the byte with these hexadecimal digits is in a literal, or in an escape."""
        return self._is_any or zero_digits(bytes([int(high + low, 16)]))[0] in self._bytes

    def _may_split(self, before: bytes, after: bytes) -> bool:
        """True if a colour code between these bytes may be inside a literal."""
        # After a backslash, the code is in nested JSON, and the byte before it is not known.
        if self._is_any or before == b"\\":
            return True
        pair = tuple(zero_digits(before + after))
        return pair in self._pairs if after else pair[0] in self._leading

    def _may_fold_into(self, before: bytes, spelling: bytes, after: bytes) -> bool:
        """True if a character that folds to ASCII may be part of a literal at this place."""
        folded = self._folded[spelling.lower()]
        # On each side, a literal either continues or has its end within the character.
        fits_before = (
            before == b"\\"
            or tuple(zero_digits(before + folded[:1])) in self._pairs
            or any(literal[0] in folded for literal in self._literals)
        )
        return fits_before and (
            not after
            or tuple(zero_digits(folded[-1:] + after)) in self._pairs
            or any(literal[-1] in folded for literal in self._literals)
        )
