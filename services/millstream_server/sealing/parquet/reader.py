"""Reads the columns of row groups. Every byte is verified before pyarrow parses it.

pyarrow never sees the file itself. To read the column ``value`` of one row group, ``SealedFile``
reads that column chunk, compares it with the manifest's checksum, and gives pyarrow a file that has
only those bytes. Corruption therefore raises CorruptFileError, and never reaches pyarrow.

pyarrow's own ``page_checksum_verification`` covers neither page headers nor the footer. When each
of the 240 bits of a page header was flipped in turn, pyarrow 27 returned too few rows without an
error for 10 of them.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cached_property
from io import RawIOBase
from itertools import accumulate
from operator import attrgetter
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.runtime.system.cache_budget import PROCESS_BUDGET, CacheBudget, LruCache
from millstream_server.sealing.parquet.footer import EncodedGroup, group_entries
from millstream_server.sealing.parquet.header_columns import header_sets_from
from millstream_server.sealing.parquet.layout import (
    STORED,
    VALUE_LEAF,
    from_stored,
    stored_names,
)
from millstream_server.sealing.parquet.thrift import Struct
from millstream_server.sealing.rows.groups import RecordRows
from millstream_server.sealing.rows.lines import Lines
from millstream_server.sealing.rows.schema import HEADERS, KEY_LINE, LINE, WITHOUT_HEADERS, Rows
from millstream_server.storage.sealed.cached import Range, require
from millstream_server.storage.sealed.manifest import (
    CHUNK,
    MAGIC,
    PAGE,
    WITHOUT_SCHEMAS,
    ParquetManifest,
    RangeReader,
    RowGroup,
    Trailer,
    read_chunks,
    read_tail,
    read_trailer,
    read_verified,
    verify_start,
)

# When parsed, a manifest and a footer take about this many times the memory of their bytes.
_MANIFEST_GROWTH = 3
_FOOTER_GROWTH = 10
_METADATA_ENTRY_BYTES = 1024


class _VerifiedChunks(RawIOBase):
    """The file as pyarrow sees it, which has only the column chunks of the current read."""

    def __init__(self, size: int) -> None:
        self.chunks: dict[int, bytes] = {}
        self._size = size
        self._position = 0

    def readable(self) -> bool:
        return True

    def seek(self, position: int, whence: int = 0, /) -> int:
        self._position = position + (0, self._position, self._size)[whence]
        return self._position

    def read(self, size: int = -1, /) -> bytes:
        return self.chunks[self._position][:size]


class _Footer(NamedTuple):
    source: _VerifiedChunks
    parquet: pq.ParquetFile
    metadata: dict[bytes, bytes]
    # The numbers of the chunks of each top-level column.
    leaves: dict[str, list[int]]


class ReadCache:
    """Recently used footers and rows, for one thread. Entries are found by the digest of a file's
    content and hold no descriptor, so they are never stale and never occupy disk space."""

    def __init__(self, budget: CacheBudget = PROCESS_BUDGET) -> None:
        self.manifests: LruCache[ParquetManifest] = LruCache(weight=2, budget=budget)
        #: The metadata outlasts its footer, because a search that reads no row needs nothing else.
        self.metadata: LruCache[dict[bytes, bytes]] = LruCache(budget=budget)
        self.footers: LruCache[_Footer] = LruCache(budget=budget)
        self.rows: LruCache[Rows] = LruCache(budget=budget)


class SealedFile:
    """The Parquet file of a sealed segment. Reads raise CorruptFileError and OSError, or for an
    archived file NotCachedError."""

    def __init__(self, file: RangeReader, cache: ReadCache | None = None) -> None:
        """Read the manifest, unless it is cached. The caller closes the file. Also raises
        NewerFormatError."""
        self._file = file
        self._cache = cache or ReadCache()
        trailer = read_trailer(file)
        self._trailer = trailer
        self.id = trailer.file_id
        self.format_version = trailer.version
        self.manifest = self._cache.manifests.get(trailer, lambda: _read_manifest(file, trailer))
        self.groups = self.manifest.groups

    @property
    def metadata(self) -> dict[bytes, bytes]:
        """Parquet's key-value metadata."""

        def load() -> tuple[dict[bytes, bytes], int]:
            metadata = self._footer.metadata
            return metadata, sum(map(len, metadata.values())) + _METADATA_ENTRY_BYTES

        return self._cache.metadata.get(self._trailer, load)

    @cached_property
    def stored_schema(self) -> pa.Schema:
        """The columns of the file. Another release may have written other record columns."""
        return _schema_of(self._footer.parquet.metadata)

    @cached_property
    def _group_entries(self) -> list[Struct]:
        """The footer's entry for each row group."""
        _, footer = read_tail(self._file, self._trailer)
        return group_entries(footer)

    def groups_in(self, start_offset: int, end_offset: int) -> range:
        """Return the numbers of the row groups that overlap a range of offsets."""
        first = bisect_right(self.groups, start_offset, key=attrgetter("next_offset"))
        return range(first, bisect_left(self.groups, end_offset, key=attrgetter("first_offset")))

    def read(self, group: int, names: Collection[str]) -> Rows:
        """Return columns of a row group: those of ``rows.schema``, or field columns. Field columns
        of text are dictionary arrays."""
        return self.read_groups([group], names)

    def read_groups(self, groups: Sequence[int], names: Collection[str]) -> Rows:
        """Like ``read``, for one or more row groups, whose rows are concatenated."""
        self.require(groups, names)
        pieces = defaultdict(list)
        for own_groups, own_names in _separate_reads(groups, names):
            stored = self._read_stored(own_groups, own_names)
            for name in own_names:
                pieces[name].append(from_stored(name, stored))
        return {name: _joined(pieces[name]) for name in names}

    def read_header_sets(self, groups: Sequence[int]) -> HeaderSets:
        """Return the headers of one or more row groups, whose rows are concatenated. ``require``
        and ``chunk_ranges`` know them by the name ``HEADERS``."""
        if not any(self.groups[group].has_headers for group in groups):
            return HeaderSets.none(sum(self.groups[group].row_count for group in groups))
        self.require(groups, [HEADERS])
        parts = [header_sets_from(self._read_stored([group], [HEADERS])) for group in groups]
        return parts[0] if len(parts) == 1 else HeaderSets.concatenated(parts)

    def read_records(self, group: int) -> RecordRows:
        """Return the records of a row group."""
        headers = HeaderSets.concatenated([self.read_header_sets([group])])
        return RecordRows(self.read(group, WITHOUT_HEADERS), headers)

    def read_lines(self, group: int) -> Lines:
        """Return the lines of a row group, as they were decoded when it was sealed."""
        rows = self.read(group, (KEY_LINE, LINE))
        return Lines(rows[KEY_LINE], rows[LINE], self.groups[group].schemas or WITHOUT_SCHEMAS)

    def read_pages(self, group: int, pages: Sequence[int]) -> list[bytes]:
        """Verify and return some of the pages in ``RowGroup.pages``."""
        places = _page_places(self.groups[group], pages)
        require(self._file, (place[:2] for place in places), is_index=False)
        return [read_verified(self._file, self.groups[group], *place) for place in places]

    def require(
        self, groups: Sequence[int], names: Collection[str], pages: Mapping[int, Sequence[int]] = {}
    ) -> None:
        """Raise one NotCachedError for all ``chunk_ranges`` that an archived file would miss."""
        require(self._file, self.chunk_ranges(groups, names, pages), is_index=False)

    def chunk_ranges(
        self, groups: Sequence[int], names: Collection[str], pages: Mapping[int, Sequence[int]] = {}
    ) -> Iterator[Range]:
        """Yield the ranges that ``read_groups`` reads. ``pages`` limits the values of some row
        groups to these pages."""
        for own_groups, own_names in _separate_reads(groups, names):
            _, leaves = self._stored_columns(self._footer, own_groups, own_names)
            for group in own_groups:
                stored = self.groups[group]
                positions = stored.chunk_positions
                for leaf in leaves:
                    if leaf == VALUE_LEAF and group in pages:
                        yield from (place[:2] for place in _page_places(stored, pages[group]))
                    else:
                        yield positions[leaf], positions[leaf + 1] - positions[leaf]

    def read_cached(self, group: int, names: tuple[str, ...]) -> Rows:
        """Like ``read``, for rows that are likely to be read again soon."""

        def load() -> tuple[Rows, int]:
            rows = self.read(group, names)
            return rows, sum(column.get_total_buffer_size() for column in rows.values())

        return self._cache.rows.get((self.id, group, names), load)

    def verify_start(self) -> None:
        """Check the first bytes of the file, which only other Parquet readers need."""
        verify_start(self._file)

    def read_encoded(self, group: int) -> EncodedGroup:
        """Return a row group without decoding it."""
        chunks = self.read_all_chunks(group)
        return EncodedGroup(self._group_entries[group], chunks, self.groups[group].pages)

    def read_all_chunks(self, group: int) -> list[bytes]:
        """Verify and return all column chunks of a row group."""
        leaves = range(len(self.groups[group].chunks) // CHUNK.size)
        return [*read_chunks(self._file, self.groups[group], leaves).values()]

    def _read_stored(self, groups: Sequence[int], names: Collection[str]) -> Rows:
        footer = self._footer
        needed, leaves = self._stored_columns(footer, groups, names)
        try:
            for group in groups:
                footer.source.chunks |= read_chunks(self._file, self.groups[group], leaves)
            table = footer.parquet.read_row_groups(groups, needed, use_threads=False)
        finally:
            footer.source.chunks = {}
        return {name: _whole(table[name]) for name in needed}

    def _stored_columns(
        self, footer: _Footer, groups: Sequence[int], names: Collection[str]
    ) -> tuple[list[str], list[int]]:
        """Return the stored columns that hold some columns, and the numbers of their chunks."""
        needed = sorted(stored_names(names, [self.groups[group] for group in groups]))
        return needed, sorted(leaf for name in needed for leaf in footer.leaves[name])

    @cached_property
    def _footer(self) -> _Footer:
        """Parse the footer on demand, because the index lets most searches skip most files."""
        trailer = self._trailer
        return self._cache.footers.get(trailer, lambda: _read_footer(self._file, trailer))


def _page_places(group: RowGroup, pages: Sequence[int]) -> list[tuple[int, int, int]]:
    """Return the position, the length and the checksum of some pages."""
    _, lengths, checksums = zip(*PAGE.iter_unpack(group.pages), strict=True)
    positions = list(accumulate(lengths, initial=group.chunk_positions[VALUE_LEAF]))
    return [(positions[page], lengths[page], checksums[page]) for page in pages]


def _separate_reads(
    groups: Sequence[int], names: Collection[str]
) -> Iterator[tuple[Sequence[int], Collection[str]]]:
    """Yield the row groups and columns that are read together. Each row group has its own sets of
    headers."""
    others = set(names) - {HEADERS}
    if others:
        yield groups, others
    if HEADERS in names:
        yield from (([group], [HEADERS]) for group in groups)


def _read_manifest(file: RangeReader, trailer: Trailer) -> tuple[ParquetManifest, int]:
    manifest, _ = read_tail(file, trailer)
    return manifest, _MANIFEST_GROWTH * trailer.manifest_bytes


def _read_footer(file: RangeReader, trailer: Trailer) -> tuple[_Footer, int]:
    _, footer = read_tail(file, trailer)
    metadata = pq.read_metadata(pa.BufferReader(MAGIC + footer))
    leaves: dict[str, list[int]] = {}
    texts = []
    count = 0
    record_columns = set(STORED.names)
    for field in _schema_of(metadata):
        leaves[field.name] = [*range(count, count + _leaf_count(field.type))]
        count += len(leaves[field.name])
        if pa.types.is_string(field.type) and field.name not in record_columns:
            texts.append(field.name)
    source = _VerifiedChunks(trailer.file_bytes)
    parquet = pq.ParquetFile(source, metadata=metadata, read_dictionary=texts, pre_buffer=False)
    size_bytes = _FOOTER_GROWTH * (trailer.file_bytes - trailer.position)
    return _Footer(source, parquet, metadata.metadata, leaves), size_bytes


def _schema_of(metadata: pq.FileMetaData) -> pa.Schema:
    """``metadata.schema`` would create a cycle, which keeps an evicted footer in memory."""
    return pq.ParquetSchema(metadata).to_arrow_schema()


def _leaf_count(kind: pa.DataType) -> int:
    return sum(_leaf_count(kind.field(index).type) for index in range(kind.num_fields)) or 1


def _joined(arrays: Sequence[pa.Array]) -> pa.Array:
    return arrays[0] if len(arrays) == 1 else pa.concat_arrays(arrays)


def _whole(column: pa.ChunkedArray) -> pa.Array:
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()
