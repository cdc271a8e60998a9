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
#: An RE2 expression that matches all data with such an integer. It has the most significant bytes
#: of card numbers with 14, 15 and 16 digits, which differ from those of a time in microseconds.
CARD_INTEGER_HINT = "|".join(
    (
        # MessagePack and CBOR
        r"[\xcf\xd3\x1b]\x00(?:\x00[\x1b-\x24]|\x01[\x35-\x59]|[\x07-\x18])",
        # A varint of Protobuf
        r"[\x80-\xff]{6}(?:[\x06-\x09\x4d-\x56]|[\xf4-\xff]\x03|[\x80-\xff][\x04-\x0c])",
        # Its fixed64, after a tag
        r"(?s:.{6})(?:[\x1b-\x24]\x00|[\x35-\x59]\x01|(?s:.)[\x07-\x18])\x00",
        # Pickles
        r"\x8a[\x06\x07]|[IL][2-6][0-9]{13}",
    )
)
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
