"""Where a sealed segment stores what is derived from its lines, and whether that is current.

The Parquet footer lists the field columns. The search index has a section for each kind of summary,
which is a MessagePack list with an entry for each row group. From format 4 on, a section may
instead be a binary value with the compressed list, and the index also has the cell blocks.
"""

import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from typing import NamedTuple

from msgspec import json, msgpack

from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.runtime.system.interfaces import Files
from millstream_server.sealing.columns.cell_blocks import BLOCK_LAYOUT_VERSION
from millstream_server.sealing.columns.derived_blocks import RULES_VERSIONS
from millstream_server.sealing.columns.schema import FieldColumn
from millstream_server.sealing.columns.summaries import LAYOUT_VERSION
from millstream_server.sealing.index.layout import Bitmap, FieldBlocks, Section
from millstream_server.sealing.index.reader import SearchIndex, UnusableIndexError
from millstream_server.sealing.index.writer import encode_index
from millstream_server.sealing.parquet.reader import SealedFile

VALUE_SUMMARIES = "values"
COUNT_SUMMARIES = "counts"
STREAM_SUMMARIES = "streams"
START_SUMMARIES = "starts"
LABEL_SUMMARIES = "json labels"
_COLUMNS_KEY = b"millstream.field_columns"


class Summaries(NamedTuple):
    """The summaries of a row group."""

    values: bytes
    counts: bytes
    # These three may be empty in a file of parser version 1.
    streams: bytes
    starts: bytes
    labels: bytes
    #: The cell blocks by field. A missing one needs no refresh.
    cells: Mapping[str, bytes] = {}
    #: The fields whose blocks followed other rules. A rewrite derives them again.
    outdated_cells: Sequence[str] = ()


class IndexParts(NamedTuple):
    """The content of a search index by row group. A part that cannot be used is None."""

    bitmaps: Sequence[Bitmap] | None = None
    summaries: Sequence[Summaries] | None = None


def footer_metadata(columns: Sequence[FieldColumn]) -> dict[bytes, bytes]:
    """Return the key-value metadata for a Parquet file with these field columns."""
    return {
        b"millstream.parser_version": b"%d" % PARSER_VERSION,
        _COLUMNS_KEY: json.encode(columns),
    }


def field_columns(sealed: SealedFile) -> list[FieldColumn] | None:
    """Return a file's field columns, or None if another version of the parser derived them and the
    nanoseconds. The table of formats may differ even so."""
    return stored_columns(sealed) if has_current_parser(sealed) else None


def has_current_parser(sealed: SealedFile) -> bool:
    """True if searches can use a file's columns, nanoseconds and summaries."""
    return sealed.manifest.parser.version == PARSER_VERSION


def has_later_parser(sealed: SealedFile) -> bool:
    """True if a file is from before a rollback, and has a parser version that is unknown here."""
    return sealed.manifest.parser.version > PARSER_VERSION


def stored_columns(sealed: SealedFile) -> list[FieldColumn]:
    """Return a file's field columns, whichever parser derived them."""
    return json.decode(sealed.metadata[_COLUMNS_KEY], type=list[FieldColumn])


def index_file(
    sealed: SealedFile, bitmaps: Sequence[Bitmap], summaries: Sequence[Summaries]
) -> Iterator[bytes]:
    """Yield the search index of a Parquet file, in pieces."""
    parts = {
        VALUE_SUMMARIES: [summary.values for summary in summaries],
        COUNT_SUMMARIES: [summary.counts for summary in summaries],
        STREAM_SUMMARIES: [summary.streams for summary in summaries],
        START_SUMMARIES: [summary.starts for summary in summaries],
        LABEL_SUMMARIES: [summary.labels for summary in summaries],
    }
    version = _summary_version(PARSER_VERSION)
    sections = {name: Section(version, msgpack.encode(parts[name])) for name in parts}
    for name in (VALUE_SUMMARIES, COUNT_SUMMARIES):  # The others are compressed already.
        sections[name] = Section(version, msgpack.encode(zlib.compress(sections[name].data)))
    cells = {
        name: FieldBlocks(_cells_version(name), [each.cells.get(name, b"") for each in summaries])
        for name in sorted({name for each in summaries for name in each.cells})
    }
    return encode_index(sealed.id, bitmaps, sections, cells)


def fields_with_blocks(index: SearchIndex) -> list[str]:
    """Return the fields whose cell blocks have the current version."""
    return [
        name for name, version in index.cell_versions.items() if version == _cells_version(name)
    ]


def fields_with_outdated_blocks(index: SearchIndex) -> list[str]:
    """Return the derived fields whose cell blocks have another version."""
    versions = index.cell_versions
    return [
        name
        for name in RULES_VERSIONS
        if name in versions and versions[name] != _cells_version(name)
    ]


def read_summaries(
    index: SearchIndex, kind: str, parser_version: int | None = None
) -> list[bytes] | None:
    """Return one kind of summary for each row group, or None if they have another version than
    ``parser_version``, by default the current one. Raises UnusableIndexError."""
    section = index.section(kind, _summary_version(parser_version or PARSER_VERSION))
    if section is None:
        return None
    found: list[bytes] | bytes = msgpack.decode(section)
    return (
        found
        if isinstance(found, list)
        else msgpack.decode(zlib.decompress(found), type=list[bytes])
    )


def read_index(
    files: Files, path: str, sealed: SealedFile, *, verify_all: bool = False
) -> tuple[IndexParts, int]:
    """Return the usable parts of a search index, and its size. These parts are always verified,
    and ``verify_all`` includes the rest of the file."""
    version = sealed.manifest.parser.version
    try:
        with closing(files.open(path, read_only=True)) as file:
            index = SearchIndex(file, sealed.id)
            if verify_all:
                index.verify()
            values = read_summaries(index, VALUE_SUMMARIES, version)
            counts = read_summaries(index, COUNT_SUMMARIES, version)
            summaries = None
            if values is not None and counts is not None:
                streams = read_summaries(index, STREAM_SUMMARIES, version) or [b""] * len(values)
                starts = read_summaries(index, START_SUMMARIES, version) or [b""] * len(values)
                labels = read_summaries(index, LABEL_SUMMARIES, version) or [b""] * len(values)
                groups = range(len(values))
                cells = _blocks_by_group(index, fields_with_blocks(index), groups)
                outdated = map(
                    list, _blocks_by_group(index, fields_with_outdated_blocks(index), groups)
                )
                summaries = [
                    *map(Summaries, values, counts, streams, starts, labels, cells, outdated)
                ]
            return IndexParts(index.bitmaps(), summaries), file.size()
    except OSError, UnusableIndexError:
        return IndexParts(), 0


def _blocks_by_group(
    index: SearchIndex, names: Sequence[str], groups: range
) -> list[dict[str, bytes]]:
    fields = {name: index.cell_blocks(name, groups) for name in names}
    return [
        {name: blocks[group] for name, blocks in fields.items() if blocks[group]}
        for group in groups
    ]


def _cells_version(name: str) -> int:
    """The tally block has no rules of its own. A change of its layout gives it another name."""
    return RULES_VERSIONS.get(name, 1) << 16 | PARSER_VERSION << 8 | BLOCK_LAYOUT_VERSION


def _summary_version(parser_version: int) -> int:
    return parser_version << 8 | LAYOUT_VERSION
