"""Headers in the form from which a batch is built without a step per header. Does no I/O.

A batch stores the names of all its headers as one byte string, with a column of their end
positions, and the values in the same way. End positions depend on all earlier records, but sizes do
not. Headers are therefore encoded with sizes, once for all lines that share them. For example,
``app=shop, pod=a`` becomes::

    names   apppod    name_sizes   3, 3
    values  shopa     value_sizes  4, 1

``LineHeaders.encoded`` joins these byte strings for all lines of a batch, and then converts the
sizes to end positions.
"""

from array import array
from collections.abc import Iterable, Sequence
from functools import lru_cache
from io import BytesIO
from itertools import accumulate, compress, count
from operator import add, attrgetter
from typing import Self

from msgspec import Struct

from millstream.record.columns import RecordHeaders
from millstream.record.protobuf_fields import delimited_tag
from millstream.shared.varints import encode_varint
from millstream.v1.record_pb2 import HeaderColumns

_TAGS = {
    field.name: encode_varint(delimited_tag(field.number))
    for field in HeaderColumns.DESCRIPTOR.fields
}
# The end positions of records and names are cached for batches with up to this many headers.
_CACHED_HEADERS_MAX = 512


class EncodedHeaders(Struct, frozen=True, gc=False):
    """The headers of one record. Sizes are little-endian numbers of 32 bits."""

    names: bytes = b""
    name_sizes: bytes = b""
    values: bytes = b""
    value_sizes: bytes = b""
    #: A byte for each header, which is 1 if its value is null, and 0 otherwise.
    null_flags: bytes = b""

    @classmethod
    def of(cls, headers: RecordHeaders) -> Self:
        """Encode pairs of a name and a value."""
        names = [name.encode() for name, _ in headers]
        values = [value or b"" for _, value in headers]
        return cls(
            names=b"".join(names),
            name_sizes=sizes_column(map(len, names)),
            values=b"".join(values),
            value_sizes=sizes_column(map(len, values)),
            null_flags=bytes(value is None for _, value in headers),
        )

    @property
    def size_bytes(self) -> int:
        """The size that counts towards ``max.message.bytes``."""
        return len(self.names) + len(self.values)

    def decoded(self) -> RecordHeaders:
        """Return the pairs of a name and a value."""
        names = map(bytes.decode, _split(self.names, self.name_sizes))
        values: list[bytes | None] = [*_split(self.values, self.value_sizes)]
        for index in compress(count(), self.null_flags):
            values[index] = None
        return list(zip(names, values, strict=True))

    def repeated(self, line_count: int) -> "LineHeaders":
        """Return the headers of lines that all have these."""
        return LineHeaders(
            [self.names] * line_count,
            [self.name_sizes] * line_count,
            [self.values] * line_count,
            [self.value_sizes] * line_count,
            [self.null_flags] * line_count,
        )


class LineHeaders(Struct, gc=False):
    """The fields of ``EncodedHeaders`` as columns, with one entry per line."""

    names: list[bytes] = []
    name_sizes: list[bytes] = []
    values: list[bytes] = []
    value_sizes: list[bytes] = []
    null_flags: list[bytes] = []

    @classmethod
    def of(cls, lines: Sequence[EncodedHeaders]) -> Self:
        """Convert the headers of each line to columns."""
        return cls(*(list(map(attrgetter(field), lines)) for field in cls.__struct_fields__))

    def __getitem__(self, part: slice) -> "LineHeaders":
        return LineHeaders(
            self.names[part],
            self.name_sizes[part],
            self.values[part],
            self.value_sizes[part],
            self.null_flags[part],
        )

    def extend(self, later: "LineHeaders") -> None:
        """Add the headers of further lines."""
        self.names += later.names
        self.name_sizes += later.name_sizes
        self.values += later.values
        self.value_sizes += later.value_sizes
        self.null_flags += later.null_flags

    def sizes(self) -> Iterable[int]:
        """Return the ``size_bytes`` of each line."""
        return map(add, map(len, self.names), map(len, self.values))

    def header_count(self) -> int:
        """Return the number of headers of all lines."""
        return len(b"".join(self.null_flags))

    def encoded(self) -> bytes:
        """Return the `HeaderColumns` of a batch, or nothing if no line has a header."""
        null_flags = b"".join(self.null_flags)
        if not null_flags:
            return b""
        names = b"".join(self.names)
        values = b"".join(self.values)
        is_small = max(len(null_flags), len(self.names)) <= _CACHED_HEADERS_MAX
        shape_fields = _cached_shape_fields if is_small else _shape_fields
        # A message object would copy the names and values twice more.
        parts = [
            shape_fields(tuple(self.null_flags), tuple(self.name_sizes), len(names)),
            *_field("names", names),
            *_field("value_ends", _ends_of(b"".join(self.value_sizes), len(values))),
            *_field("values", values),
        ]
        if 1 in null_flags:
            parts += _field("null_values", sizes_column(compress(count(), null_flags)))
        return b"".join(parts)


def sizes_column(sizes: Iterable[int]) -> bytes:
    """Encode sizes as in ``EncodedHeaders``."""
    return array("I", [*sizes]).tobytes()


def _ends_of(sizes: bytes, total: int) -> bytes:
    """Return the running sums of a column of sizes, whose sum is ``total``.

    Both columns are read as large numbers, with one digit of base B = 2**32 for each of their n
    entries. Each size is an end minus the previous end, so sizes = ends - ends * B + total * B**n.
    One division solves this for the ends, faster than ``accumulate``.
    """
    dividend = (total << 8 * len(sizes)) - int.from_bytes(sizes, "little")
    return (dividend // (2**32 - 1)).to_bytes(len(sizes), "little")


def _field(name: str, data: bytes) -> tuple[bytes, ...]:
    return (_TAGS[name], encode_varint(len(data)), data) if data else ()


def _shape_fields(
    null_flags: tuple[bytes, ...], name_sizes: tuple[bytes, ...], names_bytes: int
) -> bytes:
    """Encode the fields with the end positions of records and names."""
    record_ends = sizes_column(accumulate(map(len, null_flags)))
    name_ends = _ends_of(b"".join(name_sizes), names_bytes)
    return b"".join(_field("record_ends", record_ends) + _field("name_ends", name_ends))


# The small batches of a sender differ in little more than the number of their lines.
_cached_shape_fields = lru_cache(maxsize=256)(_shape_fields)


def _split(joined: bytes, sizes: bytes) -> Iterable[bytes]:
    return map(BytesIO(joined).read, memoryview(sizes).cast("I"))
