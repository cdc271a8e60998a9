"""The payload of a batch, which stores its records as columns.

The keys of a batch are joined into one byte string, and so are the values. Their end positions form
a column of little-endian numbers. This avoids a Protobuf object per record.
"""

from array import array
from collections.abc import Sequence
from io import BytesIO
from itertools import accumulate
from operator import attrgetter
from typing import Any, NamedTuple

from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from millstream.record.wire import RawHeaderColumns, RawRecords
from millstream.shared.varints import decode_varint, encode_varint
from millstream.v1 import record_pb2

RecordHeaders = Sequence[tuple[str, bytes | None]]

TIMESTAMP_DELTA_MS_MAX = (1 << 31) - 1

_KEY_ENDS = record_pb2.Records.KEY_ENDS_FIELD_NUMBER
_VALUE_ENDS = record_pb2.Records.VALUE_ENDS_FIELD_NUMBER
_VALUES = record_pb2.Records.VALUES_FIELD_NUMBER
_TIMESTAMP_DELTAS_MS = record_pb2.Records.TIMESTAMP_DELTAS_MS_FIELD_NUMBER
_HEADERS = record_pb2.Records.HEADERS_FIELD_NUMBER
_OFFSET_DELTAS = record_pb2.Records.OFFSET_DELTAS_FIELD_NUMBER
# The tag before each field: its number and the length-delimited wire type.
_TAGS = [bytes((number << 3 | 2,)) for number in range(_OFFSET_DELTAS + 1)]
_BYTE_FIELDS = attrgetter(
    "key_ends", "keys", "null_keys", "value_ends", "values", "null_values",
    "timestamp_deltas_ms", "offset_deltas",
)  # fmt: skip
# In a payload of at least this size, finding the values is cheaper than letting Protobuf copy them.
_LARGE_BYTES = 32 * 1024


class CorruptRecordsError(ValueError):
    """The payload is not a valid set of columns for the number of records in the header."""


def encode_records(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None] | None = None,
    timestamp_deltas_ms: Sequence[int] | None = None,
    headers: Sequence[RecordHeaders] | None = None,
    offset_deltas: Sequence[int] | None = None,
    *,
    name_errors: str = "strict",
) -> bytes:
    """Encode records as a serialized ``Records`` message. Each sequence has one entry per record.

    If ``keys`` or ``headers`` is None, no record has a key or headers. If ``timestamp_deltas_ms``
    is None, all deltas are 0. If ``offset_deltas`` is None, the offsets have no gaps.
    ``name_errors`` is passed to ``str.encode`` for header names. Raises OverflowError if a delta
    does not fit into 32 bits.
    """
    parts: list[bytes] = []
    if keys is not None:
        _add_column(parts, _KEY_ENDS, keys)
    _add_column(parts, _VALUE_ENDS, values)
    if timestamp_deltas_ms is not None:
        _add_field(parts, _TIMESTAMP_DELTAS_MS, array("i", timestamp_deltas_ms).tobytes())
    if headers is not None:
        _add_field(parts, _HEADERS, _encode_headers(headers, name_errors))
    if offset_deltas is not None:
        _add_field(parts, _OFFSET_DELTAS, array("I", offset_deltas).tobytes())
    return b"".join(parts)


def _add_field(parts: list[bytes], number: int, data: bytes) -> None:
    """Add a field in Protobuf's encoding. A message object would copy all records twice more."""
    parts += (_TAGS[number], encode_varint(len(data)), data)


def _add_column(parts: list[bytes], ends_number: int, items: Sequence[bytes | None]) -> None:
    """Add three consecutive fields: the items' end positions, the items, and the null indexes."""
    nulls: list[int] = []
    present: Sequence[bytes] = items  # type: ignore[assignment]
    try:
        ends = [*accumulate(map(len, present))]
    except TypeError:
        nulls = [index for index, item in enumerate(items) if item is None]
        if len(nulls) == len(items):
            return
        present = [item or b"" for item in items]
        ends = [*accumulate(map(len, present))]
    parts += (_TAGS[ends_number], encode_varint(4 * len(ends)), array("I", ends).tobytes())
    if ends and ends[-1]:
        # The items are copied only once, when all parts are joined.
        parts += (_TAGS[ends_number + 1], encode_varint(ends[-1]))
        parts += present
    if nulls:
        _add_field(parts, ends_number + 2, array("I", nulls).tobytes())


def _encode_headers(headers: Sequence[RecordHeaders], name_errors: str) -> bytes:
    message = RawHeaderColumns()
    # The log lines of one source all have the same headers, which are then encoded only once.
    repeats = len(headers) if headers and headers.count(headers[0]) == len(headers) else 1
    flat = headers[0] if repeats > 1 else [header for of_record in headers for header in of_record]
    message.record_ends = array("I", accumulate(map(len, headers))).tobytes()
    names = [name.encode("utf-8", name_errors) for name, _ in flat]
    message.name_ends = array("I", [*accumulate([*map(len, names)] * repeats)]).tobytes()
    message.names = b"".join(names) * repeats
    values = [value for _, value in flat]
    present = [value or b"" for value in values]
    message.value_ends = array("I", [*accumulate([*map(len, present)] * repeats)]).tobytes()
    message.values = b"".join(present) * repeats
    if None in values:
        nulls = [index for index, value in enumerate(values * repeats) if value is None]
        message.null_values = array("I", nulls).tobytes()
    encoded: bytes = message.SerializeToString()
    return encoded


class Columns(NamedTuple):
    """A decoded payload. Every list has one entry per record; None means the column is absent."""

    keys: list[bytes | None] | None
    values: list[bytes | None] | None
    timestamp_deltas_ms: list[int] | None
    headers: list[tuple[tuple[str, bytes | None], ...]] | None
    offset_deltas: list[int] | None


def parse_records(payload: bytes, count: int) -> Any:
    """Parse an uncompressed payload, and check that its columns are sized for ``count`` records.

    This takes the same time for any number of records, so readers must check that the end positions
    ascend. Returns the raw message. Raises CorruptRecordsError.
    """
    return _parse(payload, count)[0]


def _parse(payload: bytes, count: int, value_bytes: int = 0) -> tuple[Any, tuple[bytes, ...]]:
    """Like ``parse_records``, but also return the values of the fields in ``_BYTE_FIELDS``.

    Callers use these values, because Protobuf copies a field each time that it is read.
    ``value_bytes`` is the size of the values if the caller has removed them from the payload.
    """
    try:
        records = RawRecords.FromString(payload)
        fields = _BYTE_FIELDS(records)
        # If these fields with their tags and lengths fill the payload, it contains nothing else.
        left = len(payload)
        for size in map(len, filter(None, fields)):
            left -= size + 1 + (size.bit_length() + 6) // 7
        if left and _misses_something(records, payload):
            whole = record_pb2.Records.FromString(payload)
            records = RawRecords.FromString(whole.SerializeToString())
            fields = _BYTE_FIELDS(records)
    except DecodeError:
        raise CorruptRecordsError("payload cannot be parsed") from None
    width = 4 * count
    key_ends, keys, null_keys, value_ends, values, null_values, timestamps, offsets = fields
    if key_ends or keys:
        _check_ends("key", key_ends, len(keys), width)
    _check_ends("value", value_ends, value_bytes or len(values), width)
    if null_keys or null_values:
        for name, nulls in (("null_keys", null_keys), ("null_values", null_values)):
            if len(nulls) % 4 or len(nulls) > width:
                raise CorruptRecordsError(f"{name} does not match a batch of {count} records")
    if timestamps or offsets:
        for name, deltas in (("timestamp_deltas_ms", timestamps), ("offset_deltas", offsets)):
            if len(deltas) not in (0, width):
                raise CorruptRecordsError(f"{name} does not have {count} entries")
    if left and records.HasField("headers"):
        _check_headers(records.headers, width)
    return records, fields


def _misses_something(records: Any, payload: bytes) -> bool:
    """Return True if the raw message may have missed numbers in the payload.

    Protobuf lets writers encode a column as one field per number, which a raw message does not
    recognize. They may also split it into several parts, of which a raw message keeps only the
    last.
    """
    return bool(
        records.ByteSize() != len(payload)
        or len(UnknownFieldSet(records))
        or (records.HasField("headers") and len(UnknownFieldSet(records.headers)))
    )


def _check_ends(name: str, ends: bytes, size: int, width: int) -> None:
    if not ends:
        if size:
            raise CorruptRecordsError(f"the {name}s have no end positions")
        return
    if len(ends) != width:
        raise CorruptRecordsError(f"{len(ends) // 4} {name} end positions for {width // 4} records")
    if int.from_bytes(ends[-4:], "little") != size:
        raise CorruptRecordsError(f"{name} end positions do not match a buffer of {size} bytes")


def _check_headers(headers: Any, width: int) -> None:
    if len(headers.record_ends) != width:
        raise CorruptRecordsError("header counts do not match the number of records")
    total = 4 * int.from_bytes(headers.record_ends[-4:], "little")
    if total == 0 and (headers.name_ends or headers.value_ends or headers.names or headers.values):
        raise CorruptRecordsError("there are more headers than the header counts declare")
    if total:
        for name, data in (("name", headers.names), ("value", headers.values)):
            ends = getattr(headers, f"{name}_ends")
            if len(ends) != total or int.from_bytes(ends[-4:], "little") != len(data):
                raise CorruptRecordsError(f"header {name}s do not match their end positions")
    if len(headers.null_values) % 4 or len(headers.null_values) > total:
        raise CorruptRecordsError("null header values do not match the headers")


def decode_records(
    payload: bytes,
    count: int,
    *,
    start: int = 0,
    end: int | None = None,
    name_errors: str = "replace",
    keys: bool = True,
    values: bool = True,
    headers: bool = True,
) -> Columns:
    """Decode an uncompressed payload of ``count`` records. Raises CorruptRecordsError.

    Only ``payload[start:end]`` is read. Header names that are not valid UTF-8 are handled as in
    ``bytes.decode``. The keys, values or headers are left out if their argument is False.
    """
    end = len(payload) if end is None else end
    if end - start >= _LARGE_BYTES and (found := _find_values(payload, start, end)):
        tag_at, values_at, values_end = found
        others = payload[start:tag_at] + payload[values_end:end]
        records, fields = _parse(others, count, values_end - values_at)
        value_data = payload
    else:
        records, fields = _parse(payload[start:end], count)
        value_data, values_at = fields[4], 0
    key_ends, key_data, null_keys, value_ends, _, null_values, timestamps, offsets = fields
    headers = headers and records.HasField("headers")
    columns = (
        _split(key_ends, key_data, null_keys) if keys and key_ends else None,
        _split(value_ends, value_data, null_values, values_at) if values and value_ends else None,
        memoryview(timestamps).cast("i").tolist() if timestamps else None,
        _take_headers(records.headers, name_errors) if headers else None,
        memoryview(offsets).cast("I").tolist() if offsets else None,
    )
    return tuple.__new__(Columns, columns)


def _find_values(payload: bytes, at: int, end: int) -> tuple[int, int, int] | None:
    """Return the positions of the values' tag, of their first byte and of their end.

    Returns None unless the fields in [at, end) are laid out as ``encode_records`` writes them:
    length-delimited and in ascending order. Protobuf then parses or rejects the whole payload.
    """
    found, previous = None, 0
    while at < end:
        number, wire_type = divmod(payload[at], 8)
        if wire_type != 2 or not previous < number < len(_TAGS):
            return None
        try:
            length, begin = decode_varint(payload, at + 1, end)
        except ValueError:
            return None
        if number == _VALUES:
            found = at, begin, begin + length
        previous, at = number, begin + length
    return found if at == end else None


def decode_keys(payload: bytes, count: int) -> tuple[list[bytes | None] | None, list[int] | None]:
    """Decode only the keys and offset deltas, as in ``Columns``. Raises CorruptRecordsError."""
    columns = decode_records(payload, count, values=False, headers=False)
    return columns.keys, columns.offset_deltas


def _split(ends: bytes, data: bytes, nulls: bytes, start: int = 0) -> list[Any]:
    """Split the column that begins at ``data[start]`` into its items.

    The caller must have checked that the last end position equals the size of the column.
    """
    items: list[bytes | None] = [data]
    if len(ends) != 4 or start:
        column = BytesIO(data)  # This shares the bytes.
        column.seek(start)
        items = list(map(column.read, _lengths(ends)))
    for index in memoryview(nulls).cast("I").tolist() if nulls else ():
        if index >= len(items) or items[index]:
            raise CorruptRecordsError("a null index is out of range, or its entry is not empty")
        items[index] = None
    return items


def _lengths(ends: bytes) -> list[int]:
    """Return the difference between each end position and the previous one."""
    # The column is read as one large number, so that a single subtraction yields all differences.
    number = int.from_bytes(ends, "little")
    differences = (number - (number << 32)).to_bytes(len(ends) + 4, "little", signed=True)
    lengths = memoryview(differences).cast("I")[:-1].tolist()
    # Each negative difference wraps around, which adds at least 2**32 - 1 to the sum.
    if sum(lengths) != int.from_bytes(ends[-4:], "little"):
        raise CorruptRecordsError("end positions are not in ascending order")
    return lengths


def _take_headers(headers: Any, name_errors: str) -> list[tuple[tuple[str, bytes | None], ...]]:
    raw_names = _split(headers.name_ends, headers.names, b"")
    values = _split(headers.value_ends, headers.values, headers.null_values)
    ends, repeats = memoryview(headers.record_ends).cast("I").tolist(), 1
    count, each = len(ends), ends[0] if ends else 0
    # The lines of a log usually all have the same headers, which are then decoded once.
    if (
        count > 1
        and each
        and each * count == len(values)
        and values == values[:each] * count
        and raw_names == raw_names[:each] * count
        and ends == list(range(each, len(values) + 1, each))
    ):
        raw_names, values, ends, repeats = raw_names[:each], values[:each], [each], count
    names = [name.decode("utf-8", name_errors) for name in raw_names]
    pairs = tuple(zip(names, values, strict=True))
    out: list[tuple[tuple[str, bytes | None], ...]] = []
    begin = 0
    for end in ends:
        if end < begin or end > len(names):
            raise CorruptRecordsError("header counts are not in ascending order")
        out.append(pairs[begin:end])
        begin = end
    return out * repeats
