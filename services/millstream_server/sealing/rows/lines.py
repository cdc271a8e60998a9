"""Turns records into *lines*, in which a key or value with a schema is its decoded text. No I/O.

Text can be many times as large as its bytes. Records are therefore decoded in small pieces, and
divided into further row groups by the size of their text.
"""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from msgspec.structs import replace

from millstream.record.schema_ids import Framed, SchemaKey
from millstream_server.logs.columns.buffers import strings_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.schemas.decoding import DECODER_VERSION
from millstream_server.schemas.decoding.columns import (
    DecodedColumns,
    TooMuchTextError,
    WrittenColumns,
    decode_columns,
    in_pieces,
    joined_written,
)
from millstream_server.schemas.decoding.decoder import Decoder
from millstream_server.schemas.decoding.limits import Allowance
from millstream_server.schemas.decoding.registry import NO_SCHEMAS, RegistryNeeded, Schemas
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows
from millstream_server.storage.sealed.manifest import WITHOUT_SCHEMAS, RowGroup, SchemaNote

# A piece has at most this many rows, and about this fraction of the bytes of a row group.
_PIECE_ROWS = 1024
_PIECES_PER_GROUP = 32


class Lines(NamedTuple):
    """The keys and values of a row group, as searches read them."""

    keys: pa.Array
    values: pa.Array
    note: SchemaNote
    #: None unless a query has added fields to the lines.
    written: WrittenColumns | None = None

    @property
    def is_event(self) -> Booleans | None:
        """The rows whose value is decoded text. None stands for no row."""
        return unpacked_rows(self.note.decoded_values, len(self.values))


def packed_rows(flags: Booleans) -> bytes:
    """Return the form in which a ``SchemaNote`` has a set of rows."""
    return zlib.compress(np.packbits(flags).tobytes()) if flags.any() else b""


def unpacked_rows(packed: bytes, row_count: int) -> Booleans | None:
    """Reverse ``packed_rows``. None stands for no row."""
    if not packed:
        return None
    bits = np.frombuffer(zlib.decompress(packed), np.uint8)
    return np.unpackbits(bits, count=row_count).view(bool)


def decoded_values(group: RowGroup) -> Booleans | None:
    """Return the rows of a stored row group whose value is decoded text. None stands for no row."""
    return unpacked_rows((group.schemas or WITHOUT_SCHEMAS).decoded_values, group.row_count)


def lines_for(keys: pa.Array, values: pa.Array, headers: HeaderSets, schemas: Schemas) -> Lines:
    """Decode some records at once. Raises RegistryNeeded and TooMuchTextError."""
    return _joined([_Piece.of(keys, values, headers, schemas)])


def named_schemas(keys: pa.Array, values: pa.Array, headers: HeaderSets) -> SchemaNote:
    """Return the note of records that are not decoded, which lists all schemas that they name."""
    return lines_for(keys, values, headers, NO_SCHEMAS).note


def decoded_groups(
    records: RecordRows, schemas: Schemas, group_bytes: int
) -> Iterator[tuple[RecordRows, Lines]]:
    """Decode a row group, and divide it so that the lines of each part have about the target size.
    Like ``RowGrouper``, this holds back half a group. Raises RegistryNeeded."""
    keys, values = records.columns[schema.KEY], records.columns[schema.VALUE]
    with suppress(_DecodableError):
        decoded = decode_columns(keys, values, records.headers, _UntilDecodable(schemas))
        yield records, _joined([_Piece(keys, values, decoded)])
        return
    start = 0
    pending: list[_Piece] = []
    for decoded_piece in _decoded_pieces(records, schemas, group_bytes // _PIECES_PER_GROUP):
        pending.append(decoded_piece)
        sizes = np.cumsum([piece.size_bytes for piece in pending])
        count = int(sizes.searchsorted(group_bytes)) + 1
        if count < len(pending) and 2 * (sizes[-1] - sizes[count - 1]) >= group_bytes:
            lines = _joined(pending[:count])
            del pending[:count]
            end = start + len(lines.values)
            yield RecordRows.concatenated([records.sliced(start, end)]), lines
            start = end
    yield RecordRows.concatenated([records.sliced(start)]), _joined(pending)


class _DecodableError(Exception):
    """A record names a known schema."""


class _UntilDecodable(NamedTuple):
    """Stops at the first known schema, so that other row groups need not be divided."""

    schemas: Schemas

    def decoder(self, key: SchemaKey) -> None:
        if self.schemas.decoder(key) is not None:
            raise _DecodableError


class _GuardedDecoder(Decoder):
    """Reports any failure of a decoder as the problem of one record."""

    def __init__(self, decoder: Decoder) -> None:
        super().__init__(decoder.schema)
        self._decoder = decoder

    def text(self, framed: Framed, allowance: Allowance) -> bytes:
        try:
            return self._decoder.text(framed, allowance)
        except Exception as error:
            raise ValueError(repr(error)) from error


class _Guarded(NamedTuple):
    """Finds decoders that raise only ValueError."""

    schemas: Schemas

    def decoder(self, key: SchemaKey) -> Decoder | None:
        decoder = self.schemas.decoder(key)
        return decoder and _GuardedDecoder(decoder)


def _decoded_pieces(records: RecordRows, schemas: Schemas, piece_bytes: int) -> Iterator["_Piece"]:
    def decode(rows: slice) -> _Piece:
        part = records.sliced(rows.start, rows.stop)
        return _Piece.of(
            part.columns[schema.KEY], part.columns[schema.VALUE], part.headers, schemas
        )

    ends = records.weights().cumsum()
    start = 0
    while start < len(ends):
        fitting = int(ends.searchsorted(ends[start] + piece_bytes, "right"))
        end = min(fitting, start + _PIECE_ROWS)
        yield from (piece for _, piece in in_pieces(range(start, end), decode))
        start = end


class _Piece(NamedTuple):
    """The lines of consecutive records."""

    keys: pa.Array
    values: pa.Array
    #: None if no record names a schema.
    decoded: DecodedColumns | None

    @classmethod
    def of(
        cls, keys: pa.Array, values: pa.Array, headers: HeaderSets, schemas: Schemas
    ) -> "_Piece":
        """A record that makes the decoder fail counts as unreadable. If its schema counted as
        unknown, the row group would stay stale, and every search would ask for a refresh."""
        try:
            decoded = decode_columns(keys, values, headers, schemas, schemas.resolver)
        except RegistryNeeded, TooMuchTextError:
            raise
        except Exception:  # noqa: BLE001 - the records must be sealed whatever the decoder does
            decoded = decode_columns(keys, values, headers, _Guarded(schemas), schemas.resolver)
        if decoded is None:
            return cls(keys, values, None)
        return cls(decoded.keys, decoded.values, decoded)

    @property
    def size_bytes(self) -> int:
        return sum(int(np.ptp(strings_of(column).bounds)) for column in (self.keys, self.values))


def _joined(pieces: Sequence[_Piece]) -> Lines:
    keys, values = pieces[0].keys, pieces[0].values
    if len(pieces) > 1:
        keys = pa.concat_arrays([piece.keys for piece in pieces])
        values = pa.concat_arrays([piece.values for piece in pieces])
    if all(piece.decoded is None for piece in pieces):
        return Lines(keys, values, WITHOUT_SCHEMAS)
    unknown: set[SchemaKey] = set()
    flags = np.zeros((3, len(values)), bool)
    start = 0
    for _, own_values, decoded in pieces:
        end = start + len(own_values)
        if decoded is not None:
            unknown.update(decoded.unknown)
            flags[:, start:end] = decoded.has_decoded_key, decoded.is_event, decoded.is_unreadable
        start = end
    decoded_keys, decoded_values, unreadable = map(packed_rows, flags)
    note = SchemaNote(DECODER_VERSION, decoded_keys, decoded_values, unreadable, in_order(unknown))
    used = {use for piece in pieces if piece.decoded for use in piece.decoded.used}
    written = joined_written(
        [
            (each.keys, each.values, each.decoded.written if each.decoded else None)
            for each in pieces
        ]
    )
    return Lines(keys, values, replace(note, used=tuple(sorted(used))), written)


def in_order(keys: set[SchemaKey]) -> tuple[SchemaKey, ...]:
    """Return the GUIDs and then the ids, so that equal sets are stored alike."""
    return tuple(sorted(keys, key=lambda key: (isinstance(key, int), key)))
