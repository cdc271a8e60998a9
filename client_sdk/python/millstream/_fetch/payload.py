"""Decodes the columns of a payload that a consumer needs, without a Python loop per record."""

from io import BytesIO

from millstream.record.columns import Columns, CorruptRecordsError, decode_records, parse_records
from millstream.record.wire import RawRecords


def decode_payload(payload: bytes, count: int, keys: bool, headers: bool) -> Columns:
    """Like ``decode_records``, but leave out the keys or the headers if their argument is False."""
    records = parse_records(payload, count)
    timestamp_deltas, offset_deltas = records.timestamp_deltas_ms, records.offset_deltas
    found_headers = None
    if headers and records.HasField("headers"):
        only_headers = RawRecords(headers=records.headers).SerializeToString()
        found_headers = decode_records(only_headers, count).headers
    return Columns(
        _split(records.key_ends, records.keys, records.null_keys) if keys else None,
        _split(records.value_ends, records.values, records.null_values),
        memoryview(timestamp_deltas).cast("i").tolist() if timestamp_deltas else None,
        found_headers,
        memoryview(offset_deltas).cast("I").tolist() if offset_deltas else None,
    )


def _split(ends: bytes, data: bytes, nulls: bytes) -> list[bytes | None] | None:
    """Split a column whose last end position is known to match the data."""
    if not ends:
        return None
    items: list[bytes | None] = [data]
    if len(ends) > 4:
        items = list(map(BytesIO(data).read, _lengths(ends, len(data))))
    for index in memoryview(nulls).cast("I").tolist() if nulls else ():
        if index >= len(items) or items[index]:
            raise CorruptRecordsError("a null index is out of range, or its entry is not empty")
        items[index] = None
    return items


def _lengths(ends: bytes, total: int) -> list[int]:
    """Return the difference between each end position and the previous one."""
    # The column is read as one large number, so that a single subtraction yields all differences.
    number = int.from_bytes(ends, "little")
    differences = (number - (number << 32)).to_bytes(len(ends) + 4, "little", signed=True)
    lengths = memoryview(differences).cast("I")[:-1].tolist()
    # Each negative difference wraps around, which adds at least 2**32 - 1 to the sum.
    if sum(lengths) != total:
        raise CorruptRecordsError("end positions are not in ascending order")
    return lengths
