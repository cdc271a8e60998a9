"""Rules out most text formats for many texts, by their first characters.

Without their numbers and ids, the lines of one program begin in few ways. For example, thousands
of access lines begin with ``00.0.0.0 - - [00/J0n/0000:00:00:00 +0000``. RE2 tests each distinct
start against all formats at once.
"""

from functools import cache, lru_cache
from typing import Any

import numpy as np
import re2  # type: ignore[import-untyped]

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.texts import Texts
from millstream_server.logs.fields.bulk.layers.relaxed_patterns import relaxed
from millstream_server.logs.fields.parsing.layers import compiled_formats

_MEMORY_BYTES = 16 << 20


class TextStarts:
    """The formats that each of some texts may have."""

    def __init__(self, texts: Texts) -> None:
        self._codes, distinct = texts.starts
        flags = b"".join(map(_possible_formats, distinct))
        format_count = len(compiled_formats(only_wrappers=False))
        self._is_possible = np.frombuffer(flags, bool).reshape(-1, format_count)

    def format_numbers(self) -> list[int]:
        """Return the indexes in ``compiled_formats`` of the formats that any text may have."""
        numbers: list[int] = np.flatnonzero(self._is_possible.any(axis=0)).tolist()
        return numbers

    def may_have_wrapper(self) -> Booleans:
        """Return the texts that may have the format of any wrapper."""
        is_wrapper = [each.format.is_wrapper for each in compiled_formats(only_wrappers=False)]
        by_start: Booleans = np.logical_or.reduce(self._is_possible[:, is_wrapper], axis=1)
        return by_start.take(self._codes)

    def may_have(self, format_number: int) -> Booleans:
        """Return the texts that may have a format, given its index in ``compiled_formats``."""
        return self._is_possible[:, format_number].take(self._codes)


@lru_cache(maxsize=4096)  # The size is arbitrary. The blocks of a log have the same starts.
def _possible_formats(start: bytes) -> bytes:
    """Return a byte for each format, which is 1 if a text with this start may have it."""
    count = len(compiled_formats(only_wrappers=False))
    flags = bytearray(count + 1)
    # The last pattern matches every text, so only a failure of RE2 gives no result.
    for number in _pattern_set().Match(start) or range(count):
        flags[number] = 1
    return bytes(flags[:count])


@cache
def _pattern_set() -> Any:
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1
    options.max_mem = _MEMORY_BYTES
    options.log_errors = False
    patterns = re2.Set.MatchSet(options)
    for compiled in compiled_formats(only_wrappers=False):
        patterns.Add(relaxed(compiled.pattern).encode())
    patterns.Add(b"")
    patterns.Compile()
    return patterns
