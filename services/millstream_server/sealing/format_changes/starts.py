"""The start summary of a row group: how the texts begin in which the parser looks for a format.

The summary rules out formats that do not exist yet. A format's pattern matches at the start of a
text, and without their numbers, the texts of a row group begin in few ways. If all of them begin
with ``0000-00-00 00:00:00,000 INFO``, ``r0qu0st`` or ``u``, none has a format that begins with
``[``.

Starts are shortened until they are few. A summary is a compressed MessagePack list of them, in the
codes of ``Texts``. The empty start stands for lines that only the line parser can read.
"""

import re
import zlib
from collections import Counter
from collections.abc import Sequence
from itertools import chain, compress, pairwise
from operator import itemgetter

import numpy as np
from msgspec import msgpack

from millstream_server.logs.columns.buffers import binary_array
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.texts import START_LENGTH, matching
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.relaxed_patterns import relaxed

_LENGTHS = (1, 2, 4, 8, 16, 24, START_LENGTH)
# Each of the lengths adds at most this many starts to a summary.
_ADDED_STARTS_MAX = 24
_ANY_START = b""
_EMPTY_TEXT = b"\n"
# A format may read this code as a space, so only the part before it is compared.
_NO_BREAK_SPACE = b"\xa0"
_decode_starts = msgpack.Decoder(list[bytes]).decode


def summarize_starts(layers: LayerChains) -> bytes:
    """Return the summary of some lines."""
    starts = [_ANY_START]
    if not layers.is_unsure.any():
        starts = _shortened(list(layers.examined_starts - {_EMPTY_TEXT}))
    return zlib.compress(msgpack.encode(starts))


def _shortened(starts: list[bytes]) -> list[bytes]:
    """Begin with the first characters, and extend the prefixes that have the fewest continuations.
    The headers of log formats thus stay long, and free text stays short."""
    prefixes = {_LENGTHS[-1]: starts}
    for longer, shorter in pairwise(reversed(_LENGTHS)):
        prefixes[shorter] = list(set(map(itemgetter(slice(shorter)), prefixes[longer])))
    final = []
    candidates = prefixes[_LENGTHS[0]]
    for shorter, longer in pairwise(_LENGTHS):
        parents = list(map(itemgetter(slice(shorter)), prefixes[longer]))
        continuations = Counter(parents)
        added_count = 0
        extended = set()
        for prefix in sorted(sorted(candidates), key=continuations.__getitem__):
            added_count += continuations[prefix] - 1
            if added_count <= _ADDED_STARTS_MAX:
                extended.add(prefix)
            else:
                final.append(prefix)
        candidates = list(compress(prefixes[longer], map(extended.__contains__, parents)))
    return sorted(final + candidates)


class StartSummaries:
    """The start summaries of a file's row groups. Each array has an entry for each row group."""

    def __init__(self, sections: Sequence[bytes]) -> None:
        """A section is empty if an earlier release has sealed its row group."""
        groups = [_decode_starts(zlib.decompress(each)) if each else [] for each in sections]
        self.is_known: Booleans = np.array(list(map(bool, sections)), bool)
        self.has_unsure_lines: Booleans = np.array(
            [_ANY_START in starts for starts in groups], bool
        )
        written = chain.from_iterable(groups)
        self._starts = binary_array([start.partition(_NO_BREAK_SPACE)[0] for start in written])
        self._owners = np.repeat(np.arange(len(groups)), list(map(len, groups)))

    def beginning_with(self, code: int) -> Booleans:
        """Return the row groups that list a start which begins with a code."""
        is_listed = np.zeros(len(self.is_known), bool)
        if len(self._starts):
            is_listed[self._owners[matching(self._starts, rf"^\x{code:02x}")]] = True
        return is_listed

    def may_match(self, patterns: Sequence[re.Pattern[str]]) -> Booleans:
        """Return the row groups in which one of the patterns may match a text."""
        is_possible = ~self.is_known
        for pattern in patterns if len(self._starts) else ():
            is_possible[self._owners[matching(self._starts, relaxed(pattern))]] = True
        return is_possible
