"""Finds the row groups whose records would be decoded differently now.

Such a row group is *stale*: a schema that it names has become known, or the decoder has changed.
Everything that was derived from its lines is then outdated, including the text index.

A row group of an earlier release has no ``SchemaNote``, so it must be *examined*, which means to
read its records. The search index usually shows that it has neither a value that begins with a
zero byte nor a header that names a schema. Only its keys are read then, if it has any.
"""

from collections.abc import Sequence
from contextlib import suppress

import numpy as np
import pyarrow as pa
from msgspec.structs import replace

from millstream.record.schema_ids import KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER, prefix
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.schemas.decoding import DECODER_VERSION
from millstream_server.schemas.decoding.registry import Schemas
from millstream_server.sealing.columns.summaries import ValueSummaries
from millstream_server.sealing.format_changes.parser_changes import parsed_groups
from millstream_server.sealing.format_changes.starts import StartSummaries
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex, UnusableIndexError
from millstream_server.sealing.parquet.derived import (
    START_SUMMARIES,
    VALUE_SUMMARIES,
    has_later_parser,
    read_summaries,
)
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows
from millstream_server.sealing.rows.lines import in_order, named_schemas
from millstream_server.storage.sealed.manifest import WITHOUT_SCHEMAS, RowGroup, SchemaNote

#: The columns that an examination reads at most.
NAMING_COLUMNS = (schema.KEY, schema.VALUE, schema.HEADERS)
# Binary keys and values that merely begin with a zero byte can seem to name any number of schemas.
_UNKNOWN_KEYS_MAX = 256
_HEADER_LOOKUP = TextLookup([[KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER]])


def stored_note(note: SchemaNote, records: RecordRows) -> SchemaNote:
    """Return the form of a complete note that a manifest stores, whose size is limited."""
    limited = _limited(note)
    if limited.unlisted_from is None or not (note.has_text or note.unreadable):
        return limited
    named = named_schemas(
        records.columns[schema.KEY], records.columns[schema.VALUE], records.headers
    )
    return replace(limited, known=in_order({*named.unknown} - {*note.unknown}))


def _limited(note: SchemaNote) -> SchemaNote:
    """List the lowest ids, because registries count upwards and random bytes give high ids."""
    if len(note.unknown) <= _UNKNOWN_KEYS_MAX:
        return note
    first = note.unknown[_UNKNOWN_KEYS_MAX]
    lowest_id = first if isinstance(first, int) else 0
    return replace(note, unknown=note.unknown[:_UNKNOWN_KEYS_MAX], unlisted_from=lowest_id)


def sufficient_note(group: RowGroup, schemas: Schemas) -> SchemaNote | None:
    """Return a row group's note if it lists every schema that may have become known. Otherwise, the
    row group must be examined. Raises RegistryNeeded."""
    note = group.schemas
    if note is None or note.unlisted_from is None:
        return note
    shared = schemas.shared_prefix
    return None if shared and prefix(note.unlisted_from)[: len(shared)] <= shared else note


def examined_note(file: SealedFile, number: int, *, only_keys: bool = False) -> SchemaNote:
    """Return the note of a row group, with all its unknown schemas. Raises the errors of reading
    the file."""
    group = file.groups[number]
    keys = values = pa.nulls(group.row_count, pa.binary())
    headers = HeaderSets.none(group.row_count)
    if group.has_keys:
        keys = file.read(number, [schema.KEY])[schema.KEY]
    if not only_keys:
        values = file.read(number, [schema.VALUE])[schema.VALUE]
        headers = file.read_header_sets([number])
    named = named_schemas(keys, values, headers)
    if group.schemas is None:
        return named
    unknown = {*named.unknown} - {*group.schemas.known}
    return replace(group.schemas, unknown=in_order(unknown), unlisted_from=None, known=())


def is_stale(note: SchemaNote, schemas: Schemas) -> bool:
    """True if a row group with a sufficient note must be decoded again. Raises RegistryNeeded."""
    if note == WITHOUT_SCHEMAS:
        return False
    return note.decoder_version != DECODER_VERSION or any(map(schemas.decoder, note.unknown))


def may_name_schemas(file: SealedFile, index: SearchIndex | None) -> Booleans:
    """Return the row groups for which an index does not rule out that a value or a header names a
    schema. The index of an earlier parser version can do so too. Raises NotCachedError if the
    index is archived."""
    if index is not None and not has_later_parser(file):
        with suppress(UnusableIndexError):  # Then it rules out nothing.
            return _not_ruled_out(file, index)
    return np.ones(len(file.groups), bool)


def _not_ruled_out(file: SealedFile, index: SearchIndex) -> Booleans:
    """A start summary lacks the lines that a user's parser has read."""
    parser = file.manifest.parser
    missing: Sequence[bytes] = [b""] * len(file.groups)
    starts = StartSummaries(read_summaries(index, START_SUMMARIES, parser.version) or missing)
    is_possible = starts.beginning_with(0) | ~starts.is_known | starts.has_unsure_lines
    with_headers = [number for number, group in enumerate(file.groups) if group.has_headers]
    is_possible[_HEADER_LOOKUP.candidates(index, with_headers)] = True
    if parser.rules:
        values = read_summaries(index, VALUE_SUMMARIES, parser.version)
        is_possible |= True if values is None else parsed_groups(ValueSummaries(values))
    return is_possible


class CurrentNotes:
    """Judges the row groups of a job's sources, and examines each at most once."""

    def __init__(self, schemas: Schemas) -> None:
        self.schemas = schemas
        self._examined: dict[tuple[bytes, int], SchemaNote] = {}

    def of(self, file: SealedFile, number: int) -> SchemaNote | None:
        """Return the note to store for an unchanged row group, or None if it is stale. Raises
        RegistryNeeded and the errors of reading the file."""
        group = file.groups[number]
        note = sufficient_note(group, self.schemas) or self._examined.get((file.id, number))
        if note is None:
            note = self._examined[file.id, number] = examined_note(file, number)
        return None if is_stale(note, self.schemas) else group.schemas or _limited(note)
