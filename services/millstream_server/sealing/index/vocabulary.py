"""The *vocabulary* of a row group lists its words, and the places that have each of them. No I/O.

A *word* is a whole run of letters in folded text, where every character outside ASCII counts as a
letter. So ``OOMKilled2`` has the word ``oomkilled``, and ``x7oom9`` has ``oom``. Words of fewer
than three bytes are left out, and so are those of the letters a to f, which IDs produce in masses.

The runs of letters in a sought text are its *fragments*. The text ``ould not seria`` can only be in
a place that has a word ending in ``ould``, the word ``not``, and a word beginning with ``seria``.

Random text such as Base64 has too many words to list. Such a *noisy* place stores a bitmap of the
trigrams in its words instead. That has a fixed size, and still rules out most longer fragments.

A row group from before format 4 has one page and no vocabulary, also after a merge has copied it.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from itertools import accumulate, pairwise

import msgspec
import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import (
    Numbers,
    listed,
    slice_codes,
    strings_of,
    taken,
)
from millstream_server.logs.fields.spelling.raw_bytes import occurrences
from millstream_server.sealing.columns.packing import Packed
from millstream_server.sealing.index.places import ALL_PLACES
from millstream_server.sealing.index.windows import SEPARATORS

# This byte surrounds each stored word, and replaces all other bytes in a text.
_BORDER = b"\0"
_LETTERS = bytes(
    byte if byte >= 0x80 or bytes([byte]).isalpha() else 0 for byte in bytes(range(256)).lower()
)
_WORD = re.compile(rb"[^\0]{3,}")
_LAST_HEX_LETTER = ord("f")
_SEPARATOR = re.compile(b"[%b]" % re.escape(SEPARATORS))
# The words of the usual logs take less than a hundredth of a full row group, before compression.
_SHARE_OF_TEXT_MAX = 1 / 64
_LISTED_BYTES_MIN = 4096
_TRIGRAM_HASH_BITS = 12
_TRIGRAM_FACTOR = np.uint32(0x9E37_79B1)
# These two are arbitrary, and limit the time of a lookup.
_FRAGMENTS_MAX = 8
_MATCHING_WORDS_MAX = 256
_ZSTD_LEVEL = 6

_MASK = np.dtype("<u8")
_Masks = NDArray[np.uint64]


class _Stored(msgspec.Struct, frozen=True, array_like=True):
    """The content of a vocabulary's block."""

    words: bytes
    #: The places of each word, by byte planes.
    masks: bytes
    #: The trigrams of each noisy place, as a little-endian number.
    trigrams: dict[int, bytes]


_decode = msgspec.msgpack.Decoder(_Stored).decode


def build_vocabulary(texts: Mapping[int, bytes]) -> bytes:
    """Return the block for the ASCII or folded text of each place."""
    words, masks = _words_of(texts)
    sizes = np.diff(strings_of(words).bounds) + len(_BORDER)
    bytes_max = max(_LISTED_BYTES_MIN, _SHARE_OF_TEXT_MAX * sum(map(len, texts.values())))
    noisy = _noisy_places(list(texts), masks, sizes, bytes_max)
    masks &= ALL_PLACES ^ sum(noisy)
    kept = np.flatnonzero(masks)
    stored = _Stored(
        _BORDER.join([b"", *listed(taken(words, kept), b""), b""]),
        masks[kept].view(np.uint8).reshape(-1, masks.itemsize).T.tobytes(),
        {place: _trigram_bitmap(texts[place].translate(_LETTERS)) for place in noisy},
    )
    content = msgspec.msgpack.encode(stored)
    return Packed.of(content, level=_ZSTD_LEVEL).to_block()


class Fragment:
    """A run of letters in a sought text."""

    def __init__(self, bordered: bytes) -> None:
        #: The letters, with a border on each side on which a word cannot continue.
        self.bordered = bordered

    @cached_property
    def trigrams(self) -> int:
        """The bits that a noisy place with the fragment has."""
        return int.from_bytes(_trigram_bitmap(self.bordered), "little")


def fragments_in(text: bytes) -> list[Fragment]:
    r"""Return the longest fragments of a folded text. A character that JSON escapes is no border,
    because ``\n`` before ``disk`` gives the word ``ndisk``."""
    found = [
        letters[max(0, word.start() - 1) : word.end() + 1]
        for letters in (part.translate(_LETTERS) for part in _SEPARATOR.split(text))
        for word in _WORD.finditer(letters)
        if max(word[0]) > _LAST_HEX_LETTER
    ]
    longest = sorted(dict.fromkeys(found), key=len, reverse=True)
    return list(map(Fragment, longest[:_FRAGMENTS_MAX]))


class Vocabulary:
    """A decoded vocabulary."""

    def __init__(self, block: bytes) -> None:
        self._stored = _decode(Packed.from_block(block).content())
        self._noisy = {
            place: int.from_bytes(bitmap, "little")
            for place, bitmap in self._stored.trigrams.items()
        }

    def places_with(self, fragments: Iterable[Fragment]) -> int:
        """Return the places that may have all the fragments."""
        places = ALL_PLACES
        for fragment in fragments:
            places &= self._listed_places(fragment) | self._noisy_places(fragment)
            if not places:
                break
        return places

    def _listed_places(self, fragment: Fragment) -> int:
        words = self._stored.words
        positions = occurrences(words, fragment.bordered, _MATCHING_WORDS_MAX)
        if positions is None:
            return ALL_PLACES
        planes = self._stored.masks
        places = 0
        number = -1
        counted_end = 0
        for position in positions:
            number += words.count(_BORDER, counted_end, position + 1)
            counted_end = position + 1
            places |= int.from_bytes(planes[number :: len(planes) // _MASK.itemsize], "little")
        return places

    def _noisy_places(self, fragment: Fragment) -> int:
        return sum(
            place
            for place, trigrams in self._noisy.items()
            if trigrams & fragment.trigrams == fragment.trigrams
        )


def _words_of(texts: Mapping[int, bytes]) -> tuple[pa.Array, _Masks]:
    """Return the distinct words, and the places of each."""
    letters = byte_kernels.translate(_BORDER.join([b"", *texts.values(), b""]), _LETTERS)
    is_trigram = _begins_trigram(np.frombuffer(letters, np.uint8))
    edges = np.flatnonzero(np.diff(is_trigram))
    starts = edges[::2] + 1
    codes, words = slice_codes(memoryview(letters), starts, edges[1::2] + 3)
    masks = np.zeros(len(words), _MASK)
    borders = [0, *accumulate(len(text) + len(_BORDER) for text in texts.values())]
    for place, (first, end) in zip(texts, pairwise(starts.searchsorted(borders)), strict=True):
        masks[codes[first:end].astype(np.intp)] |= place
    bounds, data, _ = strings_of(words)
    highest = np.maximum.reduceat(np.frombuffer(data, np.uint8, bounds[-1]), bounds[:-1])
    kept = np.flatnonzero(highest > _LAST_HEX_LETTER)
    return taken(words, kept), masks[kept]


def _begins_trigram(letters: NDArray[np.uint8]) -> NDArray[np.bool_]:
    is_letter = letters.astype(np.bool_)
    return is_letter[:-2] & is_letter[1:-1] & is_letter[2:]


def _noisy_places(
    places: Sequence[int], masks: _Masks, sizes: Numbers, bytes_max: float
) -> list[int]:
    """If the words are too large, return the places that need more than an equal part of the space.
    The places of a word share its size."""
    if sizes.sum() <= bytes_max:
        return []
    shares = sizes / np.bitwise_count(masks)
    return [place for place in places if shares[masks & place > 0].sum() > bytes_max / len(places)]


def _trigram_bitmap(words: bytes) -> bytes:
    letters = np.frombuffer(words, np.uint8)
    wide = letters.astype(np.uint32)
    trigrams = (wide[:-2] << 16 | wide[1:-1] << 8 | wide[2:])[_begins_trigram(letters)]
    is_set = np.zeros(1 << _TRIGRAM_HASH_BITS, np.bool_)
    is_set[trigrams * _TRIGRAM_FACTOR >> 32 - _TRIGRAM_HASH_BITS] = True
    return np.packbits(is_set, bitorder="little").tobytes()
