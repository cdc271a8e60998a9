"""Finds the card numbers that binary data without a schema stores as integers. No I/O.

Asterisks are no integer, so these are only reported, as in a record with a schema.
"""

from bisect import bisect_right
from collections.abc import Iterator
from operator import itemgetter

from millstream_server.logs.masking.binary_formats import Contents
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.findings import Finding

CARD_DETECTOR = "card-number"
# A pickle has a few bytes between a key and its value.
_GAP_BYTES_MAX = 6
_NAME_BYTES_MAX = 32
# Python does not print integers of every size.
_INTEGER_MAX = 2**64


def cards_among(data: bytes, contents: Contents) -> Iterator[Finding]:
    """Yield the integers that would be card numbers in JSON, where a name such as ``span_id``
    exempts its value."""
    for start, end, value in contents.integers:
        if value > _INTEGER_MAX:
            continue
        index = bisect_right(contents.strings, start, key=itemgetter(1))
        first, last = contents.strings[index - 1] if index else (0, 0)
        is_named = start - last <= _GAP_BYTES_MAX
        name = data[max(first, last - _NAME_BYTES_MAX) : last] if is_named else b""
        member = b"%s:%d" % (name, value)
        if any(stop == len(member) for _, stop in DETECTORS[CARD_DETECTOR].find(member)):
            yield Finding(start, end, b"%d" % value)
