"""Compares the rows of a rewrite with a Parquet file that another replica has written.

The file will be this replica's only copy of the records, so every record column is compared, and so
is the part of the manifest by which readers find rows. The decoded text, the field columns and the
search index can be derived again, and need only their checksums.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from millstream_server.logs.columns.buffers import headers_of, numbers_of
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS
from millstream_server.runtime.system.interfaces import File, Files
from millstream_server.sealing.parquet.derived import read_index
from millstream_server.sealing.parquet.layout import VALUE_LEAF, value_lengths
from millstream_server.sealing.parquet.pages import page_table
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.parquet.times import covers
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows, sliced
from millstream_server.sealing.rows.schema import Rows
from millstream_server.sealing.worker.files.job_files import blaming
from millstream_server.sealing.worker.reuse import ReusableParts
from millstream_server.storage.sealed.jobs import FailureKind, SealedPaths
from millstream_server.storage.sealed.manifest import (
    PAGES_FORMAT_VERSION,
    CorruptFileError,
    RowGroup,
    UndecodableBatch,
)


class RowComparison:
    """Takes the place of ``RowOutput``. Its methods raise JobError if the copy differs."""

    parsers = NO_PARSERS

    def __init__(self, files: Files, paths: SealedPaths, parquet: File) -> None:
        self._path = paths.parquet
        with self._reading_copy():
            self.copy = SealedFile(parquet)
            self.copy.verify_start()
            if self.copy.format_version < PAGES_FORMAT_VERSION:  # Its outline would differ.
                raise CorruptFileError(f"the file has format {self.copy.format_version}")
            index, self.index_bytes = read_index(files, paths.index, self.copy, verify_all=True)
            if None in index:
                raise CorruptFileError("the search index is missing, corrupt or outdated")
        self._groups = iter(range(len(self.copy.groups)))
        # The rows of the current row group that have not been compared yet.
        self._rows: Rows = {}
        self._row_count = 0

    def add_batches(self, rows: Rows) -> None:
        """Compare the next rows, which have the columns of ``schema.RECORDS``."""
        left = len(rows[schema.OFFSET])
        with self._reading_copy():
            while left:
                if not self._row_count:
                    self._read_next_group()
                count = min(left, self._row_count)
                for name in schema.RECORDS.names:
                    if not rows[name][:count].equals(self._rows[name][:count]):
                        offset = rows[schema.OFFSET][0].as_py()
                        raise CorruptFileError(f"the column {name} differs from offset {offset} on")
                rows = sliced(rows, count)
                self._rows = sliced(self._rows, count)
                left -= count
                self._row_count -= count

    def add(self, records: RecordRows) -> None:
        """Compare the next records."""
        self.add_batches(records.columns | {schema.HEADERS: records.headers.to_arrow()})

    def add_group(
        self, source: SealedFile, number: int, parts: Callable[[], ReusableParts]
    ) -> None:
        """Compare the records of a row group of a source."""
        self.add_batches(source.read(number, schema.RECORDS.names))

    def finish(self, undecodable: Sequence[UndecodableBatch]) -> SealedFile:
        """Check that the copy has no further records, and return it."""
        with self._reading_copy():
            if self._row_count or next(self._groups, None) is not None:
                raise CorruptFileError("the file has records that this replica lacks")
            if tuple(undecodable) != self.copy.manifest.undecodable:
                raise CorruptFileError("the file lists other batches as undecodable")
        return self.copy

    def _read_next_group(self) -> None:
        number = next(self._groups, None)
        if number is None:
            raise CorruptFileError("the file lacks records that this replica has")
        chunks = self.copy.read_all_chunks(number)
        self._rows = self.copy.read(number, [*schema.RECORDS.names, schema.LENGTH, schema.LINE])
        self._row_count = len(self._rows[schema.OFFSET])
        group = self.copy.groups[number]
        if not (self._row_count and _describes(group, self._rows)):
            raise CorruptFileError(f"the manifest does not describe row group {number}")
        # A search finds single values by the table of pages and by the lengths.
        if group.pages and group.pages != page_table(chunks[VALUE_LEAF]):
            raise CorruptFileError(f"the manifest lists wrong pages for row group {number}")
        if not self._rows[schema.LENGTH].equals(value_lengths(self._rows[schema.LINE])):
            raise CorruptFileError(f"the column {schema.LENGTH} is wrong in row group {number}")

    @contextmanager
    def _reading_copy(self) -> Iterator[None]:
        """No fault of the copy may be blamed on a source, which would take this replica offline."""
        with blaming(self._path, FailureKind.BAD_OUTPUT):
            yield


def _describes(group: RowGroup, rows: Rows) -> bool:
    offsets = numbers_of(rows[schema.OFFSET])
    sort_ms = numbers_of(rows[schema.SORT_TIME])
    epochs = numbers_of(rows[schema.LEADER_EPOCH])
    header_bounds = headers_of(rows[schema.HEADERS]).bounds
    return bool(
        (group.first_offset, group.next_offset) == (offsets[0], offsets[-1] + 1)
        and group.row_count == len(offsets)
        and (group.min_sort_ms, group.max_sort_ms) == (int(sort_ms.min()), int(sort_ms.max()))
        and covers(group.periods_ms, sort_ms)
        and (group.leader_epoch is None or (epochs == group.leader_epoch).all())
        # Searches and merges skip the keys and the headers that the manifest does not list.
        and (group.has_keys or rows[schema.KEY].null_count == len(offsets))
        and (group.has_headers or header_bounds[0] == header_bounds[-1])
    )
