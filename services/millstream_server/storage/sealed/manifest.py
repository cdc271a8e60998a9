"""The manifest of a sealed Parquet file, which describes and checksums its row groups.

Parquet's own checksums cover neither page headers nor the footer. The manifest covers both. It lies
just before the footer, where other Parquet readers do not look::

    "PAR1"
    column chunks    each has a CRC-32C in the manifest, and so has each page of the values
    manifest         MessagePack
    24 bytes         manifest length (4) · format version (4) · digest (16), little-endian
    footer · footer length (4) · "PAR1"

The digest is the start of the SHA-256 of the manifest, the version and the footer with its last
eight bytes. It therefore identifies the content of the whole file. A later release may add columns
and manifest fields without a new format version, if it is safe to ignore them.
"""

import struct
from collections.abc import Iterable
from hashlib import sha256
from itertools import accumulate
from typing import NamedTuple, Protocol

import google_crc32c
from msgspec import Struct, field, msgpack

from millstream.record import CorruptBatchError
from millstream_server.storage.model.errors import NewerFormatError
from millstream_server.storage.model.periods import Periods, union

# Formats 1 to 3 are only read. In format 1, the column ``headers`` has the exact headers of every
# row. Format 2 stores each set of headers once, and its search index may have thinned bitmaps. The
# outline of format 3 merges the batches that have lost their first record or all records.
#: Format 4 lists the pages of the values. Its search index has vocabularies and cell blocks.
PAGES_FORMAT_VERSION = 4
#: Format 5 stores the decoded text of records with schemas. A file without any has format 4.
FORMAT_VERSION = 5
MAGIC = b"PAR1"
# The length and the CRC-32C of a column chunk.
CHUNK = struct.Struct("<II")
# The number of rows, the length and the CRC-32C of a page.
PAGE = struct.Struct("<III")
#: The search index needs at least one of 63 bits for each page of a row group.
PAGES_MAX = 63
_TRAILER = struct.Struct("<II16s")
_END = struct.Struct("<I4s")


class CorruptFileError(CorruptBatchError):
    """A Parquet file fails a checksum, or lacks the records that its outline describes."""


class RangeReader(Protocol):
    """An immutable file or object. Its methods may raise OSError."""

    def read(self, position: int, length: int) -> bytes:
        """Read up to ``length`` bytes; fewer only at the end."""

    def size(self) -> int:
        """Return the length in bytes."""


class SchemaNote(Struct, frozen=True, omit_defaults=True):
    """How the records with schemas in a row group were decoded. A set of rows has a bit for each
    row and is compressed with zlib. It is empty if it has no row."""

    decoder_version: int = 0
    decoded_keys: bytes = b""
    decoded_values: bytes = b""
    # The rows whose key or value names a schema, but could not be decoded.
    unreadable: bytes = b""
    # The ids and GUIDs that the registry lacked.
    unknown: tuple[int | bytes, ...] = ()
    # Set if they are too many to list: the lowest id that is left out, or 0 if a GUID is. The
    # unknown schemas are then all that the rows name, except the ``known`` ones.
    unlisted_from: int | None = None
    known: tuple[int | bytes, ...] = ()
    # The id of each schema that has decoded rows, with True for keys and False for values.
    used: tuple[tuple[int, bool], ...] = ()

    @property
    def has_text(self) -> bool:
        """True if any key or value is stored as decoded text."""
        return bool(self.decoded_keys or self.decoded_values)


#: The note of a row group in which no record names a schema.
WITHOUT_SCHEMAS = SchemaNote()


class RowGroup(Struct, frozen=True, omit_defaults=True):
    """A row group. It has at least one row."""

    first_offset: int
    # The offset after the last row.
    next_offset: int
    row_count: int
    # The approximate size of the records as uncompressed batches.
    size_bytes: int
    # The range of the times by which searches sort and filter the rows, including both ends.
    min_sort_ms: int
    max_sort_ms: int
    # The stored record columns that are not null or empty in all rows, of those that can be.
    used_columns: frozenset[str]
    # The position of the first column chunk, and a ``CHUNK`` for each. The chunks have no gaps.
    position: int = 0
    chunks: bytes = b""
    # The sum of ``RecordRows.weights``, or that of the lines if it is larger. Release 0.4.0 did not
    # store it.
    stored_weight_bytes: int = 0
    # A ``PAGE`` for each page of the column ``value``. If empty, the chunk counts as one page.
    pages: bytes = b""
    # If set, all rows have this leader epoch.
    leader_epoch: int | None = None
    # None if release 0.6.0 or an earlier one has written the manifest.
    schemas: SchemaNote | None = None
    # Those of the used columns ``key_bytes`` and ``value_bytes`` whose rows all have decoded text.
    decoded_columns: frozenset[str] = frozenset()
    # Set only if the times of the rows have long gaps. Release 0.6.0 did not store them.
    separate_periods_ms: Periods = ()

    @property
    def periods_ms(self) -> Periods:
        """The periods that cover the times of the rows."""
        return self.separate_periods_ms or ((self.min_sort_ms, self.max_sort_ms),)

    @property
    def weight_bytes(self) -> int:
        """The size by which the rows were grouped."""
        return self.stored_weight_bytes or self.size_bytes

    @property
    def chunk_positions(self) -> list[int]:
        """The position of each column chunk, followed by the end of the last."""
        lengths = (length for length, _ in CHUNK.iter_unpack(self.chunks))
        return [*accumulate(lengths, initial=self.position)]

    @property
    def page_bounds(self) -> list[int]:
        """The first row of each page of values, followed by the number of rows."""
        row_counts = [row_count for row_count, _, _ in PAGE.iter_unpack(self.pages)]
        return [0, *accumulate(row_counts or [self.row_count])]

    @property
    def has_keys(self) -> bool:
        """True if any row has a key."""
        return "key" in self.used_columns or "key_bytes" in self.used_columns

    @property
    def has_headers(self) -> bool:
        """True if any row has a header."""
        return "headers" in self.used_columns or "headers_bytes" in self.used_columns


class UndecodableBatch(Struct, frozen=True):
    """A committed batch that has no rows, because its producer sent an invalid payload."""

    base_offset: int
    next_offset: int
    # No record of the batch sorts after this time.
    max_sort_ms: int
    reason: str


class ParserRecord(Struct, frozen=True, omit_defaults=True):
    """The parser that derived a file's field columns, nanoseconds and summaries."""

    version: int
    # The recording of its table of formats, which is empty for the table of release 0.4.0.
    table: bytes = b""
    # The encoded ``ParserSet`` that users had defined for the topic.
    rules: bytes = b""


class ParquetManifest(Struct, frozen=True, omit_defaults=True):
    """The description of a Parquet file."""

    groups: tuple[RowGroup, ...]
    undecodable: tuple[UndecodableBatch, ...]
    # Release 0.4.0 knows only its own table, and compares only this version. With another table,
    # the number is 0, so that such a broker ignores the columns.
    first_table_version: int = field(name="parser_version")
    other_parser: ParserRecord | None = None

    @classmethod
    def of(
        cls,
        groups: Iterable[RowGroup],
        undecodable: Iterable[UndecodableBatch],
        parser: ParserRecord,
    ) -> "ParquetManifest":
        """Return the manifest of a new file."""
        if parser.table or parser.rules:
            return cls(tuple(groups), tuple(undecodable), 0, parser)
        return cls(tuple(groups), tuple(undecodable), parser.version)

    @property
    def parser(self) -> ParserRecord:
        """The parser with which the file was written."""
        return self.other_parser or ParserRecord(self.first_table_version)

    @property
    def record_bytes(self) -> int:
        """The approximate size of all rows as uncompressed batches."""
        return sum(group.size_bytes for group in self.groups)

    @property
    def min_sort_ms(self) -> int | None:
        """No record sorts before this time. None if that is unknown, or if there is no record."""
        times_ms = (group.min_sort_ms for group in self.groups)
        return None if self.undecodable else min(times_ms, default=None)

    @property
    def periods_ms(self) -> Periods:
        """The periods in which the records sort. Empty if ``min_sort_ms`` is None."""
        return () if self.undecodable else union([group.periods_ms for group in self.groups])


class Trailer(NamedTuple):
    """Locates the manifest and the footer. ``read_tail`` verifies it."""

    file_id: bytes
    version: int
    position: int
    manifest_bytes: int
    file_bytes: int


def encode_tail(manifest: ParquetManifest, footer: bytes, version: int) -> bytes:
    """Return the bytes that follow the column chunks. ``footer`` includes the last eight bytes."""
    encoded = msgpack.encode(manifest, order="deterministic")
    digest = _digest(encoded, version, footer)
    return encoded + _TRAILER.pack(len(encoded), version, digest) + footer


def read_trailer(file: RangeReader) -> Trailer:
    """Identify a file with two small reads. Raises CorruptFileError and OSError."""
    size = file.size()
    footer_bytes, magic = _END.unpack(read_exactly(file, size - _END.size, _END.size))
    if magic != MAGIC:
        raise CorruptFileError("the file does not end with a Parquet footer")
    position = size - _END.size - footer_bytes - _TRAILER.size
    length, version, digest = _TRAILER.unpack(read_exactly(file, position, _TRAILER.size))
    return Trailer(digest, version, position - length, length, size)


def read_tail(file: RangeReader, trailer: Trailer) -> tuple[ParquetManifest, bytes]:
    """Return the manifest and the footer. Raises CorruptFileError, NewerFormatError and OSError."""
    tail = read_exactly(file, trailer.position, trailer.file_bytes - trailer.position)
    encoded = tail[: trailer.manifest_bytes]
    footer = tail[trailer.manifest_bytes + _TRAILER.size :]
    if _digest(encoded, trailer.version, footer) != trailer.file_id:
        raise CorruptFileError("the checksum of the Parquet footer does not match")
    if trailer.version > FORMAT_VERSION:
        raise NewerFormatError(
            f"the sealed segment has format {trailer.version}: upgrade this node to read it"
        )
    return msgpack.decode(encoded, type=ParquetManifest), footer


def read_manifest(file: RangeReader) -> ParquetManifest:
    """Return the verified manifest of a file. Raises the errors of ``read_tail``."""
    manifest, _ = read_tail(file, read_trailer(file))
    return manifest


def verify_checksums(file: RangeReader) -> ParquetManifest:
    """Verify every byte of a file, and return its manifest. Raises the errors of ``read_tail``."""
    manifest = read_manifest(file)
    verify_start(file)
    for group in manifest.groups:
        read_chunks(file, group, range(len(group.chunks) // CHUNK.size))
    return manifest


def verify_start(file: RangeReader) -> None:
    """Check the first bytes of a file, which only other Parquet readers need."""
    if file.read(0, len(MAGIC)) != MAGIC:
        raise CorruptFileError("the file does not begin like a Parquet file")


def read_chunks(file: RangeReader, group: RowGroup, leaves: Iterable[int]) -> dict[int, bytes]:
    """Read and verify column chunks, and return them by their positions."""
    lengths, checksums = zip(*CHUNK.iter_unpack(group.chunks), strict=True)
    positions = [*accumulate(lengths, initial=group.position)]
    return {
        positions[leaf]: read_verified(file, group, positions[leaf], lengths[leaf], checksums[leaf])
        for leaf in leaves
    }


def read_verified(
    file: RangeReader, group: RowGroup, position: int, length: int, checksum: int
) -> bytes:
    """Read a column chunk or one of its pages. Raises CorruptFileError and OSError."""
    data = read_exactly(file, position, length)
    if google_crc32c.value(data) != checksum:
        raise CorruptFileError(
            f"the checksum of the column chunk at byte {position} does not match, in the "
            f"rows from offset {group.first_offset}"
        )
    return data


def read_exactly(file: RangeReader, position: int, length: int) -> bytes:
    """Read a range that must exist. Raises CorruptFileError and OSError."""
    if position >= 0:
        data = file.read(position, length)
        if len(data) >= length:
            return data
    raise CorruptFileError("the Parquet file is truncated, or a length in it is wrong")


def _digest(manifest: bytes, version: int, footer: bytes) -> bytes:
    return sha256(manifest + version.to_bytes(4, "little") + footer).digest()[:16]
