"""Returns the literals for a level that a JSON key holds as a number, as in ``"level":50``.

Often every line has the key, so the key alone would make all lines candidates. A log writes the key
and the start of its value in only a few ways, which this module learns. If the counts of the known
*spellings* add up to the count of the key, the data has no other spelling, and the slow regular
expression is not needed. For example, if the key occurs 100 times, ``level":30,`` 98 times and
``level":50,`` twice, then the last of these is the only literal that a search for errors needs.
"""

import re
from collections import Counter
from collections.abc import Collection

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.fields.spelling.raw_bytes import Data

_SPELLINGS_MAX = 12
# Neither a digit, nor the start of an escape or of a colour code.
_OTHER = rb'[^\d\s\\#\x1b"-]'
# The groups are a spelling, its number, and any text that is not understood. No spelling is the
# start of another one, so their counts do not overlap.
_AFTER_KEY = (
    rb'(?=([^\\#\x1b"]|\\{0,8}+" ?: ?(?:\\{0,8}+")?+'
    rb'(?:(\d{1,9}+)(?:[,} ]|\\{0,8}+")|%b))|(.{0,16}))' % _OTHER
)


class LevelNumberLiterals:
    """The spellings of one key, which it learns from the data."""

    def __init__(self, key: bytes, numbers: Collection[str]) -> None:
        self._key = key
        self._numbers = {number.encode() for number in numbers}
        self._pattern = re.compile(re.escape(key) + _AFTER_KEY, re.DOTALL)
        # Whether each spelling has one of the numbers. The most frequent spelling comes first.
        self._known: dict[bytes, bool] = {}

    def literals_in(self, data: Data) -> list[bytes]:
        """Return case-sensitive literals for the places where the key may have such a number."""
        literals = []
        unexplained = byte_kernels.count(data, self._key, allowoverlap=True)
        for spelling, is_wanted in self._known.items():
            if not unexplained:
                break
            count = byte_kernels.count(data, spelling)
            unexplained -= count
            if count and is_wanted:
                literals.append(spelling)
        return self._learn(data) if unexplained else literals

    def _learn(self, data: Data) -> list[bytes]:
        """Find all spellings with the regular expression, and return the wanted ones."""
        literals = []
        known = {}
        for (spelling, number, unknown), _ in Counter(self._pattern.findall(data)).most_common():
            is_wanted = not spelling or number in self._numbers
            if spelling:
                known[self._key + spelling] = is_wanted
            if is_wanted:
                literals.append(self._key + spelling + unknown)
        self._known = dict(list((known | self._known).items())[:_SPELLINGS_MAX])
        return literals if len(literals) <= _SPELLINGS_MAX else [self._key]
