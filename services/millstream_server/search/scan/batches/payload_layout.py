"""Locates the columns in the payload of a columnar batch, and decodes it without its values.

The values are nearly all of a payload, and Protobuf's parser would copy them twice. So it receives
only the other fields, and the values stay a view. Anything unusual, such as a null value or a
repeated field, leaves the whole payload to the parser.
"""

from collections import defaultdict
from typing import cast

import numpy as np

from millstream.record import BatchHeader
from millstream.record.batch import CODEC_MASK
from millstream.record.protobuf_fields import delimited_tag, fields
from millstream.v1.record_pb2 import Records
from millstream_server.sealing.rows.decoding import DecodedBatch, PackedStrings, decode_batch

# A smaller payload is copied faster than its columns are located.
_LOCATED_BYTES_MIN = 32 * 1024


def places_in(payload: memoryview, message: range) -> dict[int, range]:
    """Return the positions of each field of a message by its number. Those of an absent field are
    empty. Raises ValueError unless the message has distinct fields of variable length."""
    places: dict[int, range] = defaultdict(lambda: range(0))
    for tag, begin, end in fields(payload, message.start, message.stop):
        number = tag >> 3
        if number in places or tag != delimited_tag(number):
            raise ValueError("the payload has an unusual layout")
        places[number] = range(begin, end)
    return places


def decode_columns(payload: memoryview, header: BatchHeader) -> DecodedBatch:
    """Like ``decode_batch``, for an uncompressed payload that is not Kafka's. The placeholder of
    the result is not usable. Raises ValueError."""
    plain = header._replace(attributes=header.attributes & ~CODEC_MASK, payload_start=0)
    divided = _divided(payload, header.record_count) if len(payload) >= _LOCATED_BYTES_MIN else None
    if divided is None:
        return decode_batch(bytes(payload), plain)
    values, others = divided
    batch = decode_batch(others, plain)
    return batch._replace(values=values, size_bytes=batch.size_bytes + len(values.data))


def _divided(payload: memoryview, count: int) -> tuple[PackedStrings, bytes] | None:
    """Return the values, and a payload without them. Returns None unless they are valid."""
    try:
        places = places_in(payload, range(len(payload)))
    except ValueError:
        return None
    present = list(places.values())
    ends = places[Records.VALUE_ENDS_FIELD_NUMBER]
    data = places[Records.VALUES_FIELD_NUMBER]
    if len(ends) != 4 * count or not data or places[Records.NULL_VALUES_FIELD_NUMBER]:
        return None
    numbers = np.frombuffer(payload, "<u4", count, ends.start)
    if numbers[-1] != len(data) or (numbers[1:] < numbers[:-1]).any():
        return None
    others = []
    start = 0
    for place in present:
        if place.start not in (ends.start, data.start):
            others.append(payload[start : place.stop])
        start = place.stop
    view = cast(bytes, payload[data.start : data.stop])
    return PackedStrings(count, numbers.tobytes(), view, b""), b"".join(others)
