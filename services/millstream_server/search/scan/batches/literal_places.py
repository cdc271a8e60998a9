"""Maps the positions of literals in a batch to its records. No I/O.

A columnar batch stores the end position of each value. If the values end at 40, 90 and 150, a
literal at their 100th byte is in the third record, and the filter need not look at the other two.
"""

from bisect import bisect_right
from collections.abc import Sequence

from millstream.v1.record_pb2 import Records
from millstream_server.runtime.rpc.protobuf_fields import delimited_tag, fields
from millstream_server.sealing.rows.decoding import DecodedBatch

# The records of a smaller batch are searched again faster than its columns are located.
_LOCATED_RECORDS_MIN = 16
_VALUES_TAG = delimited_tag(Records.VALUES_FIELD_NUMBER)
_OTHER_TEXT_TAGS = (
    delimited_tag(Records.KEYS_FIELD_NUMBER),
    delimited_tag(Records.HEADERS_FIELD_NUMBER),
)


def records_at(batch: DecodedBatch, data: memoryview, positions: Sequence[int]) -> Sequence[int]:
    """Return the indexes of the records that may cover some positions in the bytes of a batch.
    The positions in a compressed batch mean nothing."""
    header = batch.header
    every_record = range(header.record_count)
    is_columnar = not header.codec and not header.is_kafka
    if not is_columnar or header.record_count < _LOCATED_RECORDS_MIN:
        return every_record
    values = []
    for tag, begin, end in fields(data[header.payload_start :]):
        place = range(header.payload_start + begin, header.payload_start + end)
        if tag in _OTHER_TEXT_TAGS and any(map(place.__contains__, positions)):
            return every_record
        if tag == _VALUES_TAG:
            values.append(place)
    if len(values) != 1 or not batch.values.ends:
        return every_record
    [place] = values
    ends = memoryview(batch.values.ends).cast("I")
    return sorted({bisect_right(ends, at - place.start) for at in positions if at in place})
