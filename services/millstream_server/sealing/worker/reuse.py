"""Decides which of the derived parts of a sealed source a rewrite can keep.

The target records the current table of formats and parsers. A source with others keeps the
columns and summaries of a row group only if none of its rows is outdated.
"""

from collections.abc import Sequence
from contextlib import closing, suppress
from functools import cached_property
from typing import NamedTuple

from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.runtime.system.interfaces import Files
from millstream_server.sealing.columns.schema import FieldColumn
from millstream_server.sealing.format_changes.doubtful_groups import DoubtfulGroups
from millstream_server.sealing.format_changes.parser_changes import file_changes
from millstream_server.sealing.index.layout import Bitmap
from millstream_server.sealing.index.reader import SearchIndex, UnusableIndexError
from millstream_server.sealing.parquet.derived import Summaries, field_columns, read_index
from millstream_server.sealing.parquet.reader import SealedFile


class ReusableParts(NamedTuple):
    """What an earlier rewrite derived from a row group. A part that is None is derived again."""

    # The field columns that the rows include, along with their nanoseconds.
    columns: Sequence[FieldColumn] | None = None
    bitmap: Bitmap | None = None
    summaries: Summaries | None = None


class ReusableGroups:
    """The row groups of one source."""

    def __init__(
        self, files: Files, index_path: str, sealed: SealedFile, parsers: ParserSet
    ) -> None:
        self._parsers = parsers
        self._files = files
        self._index_path = index_path
        self._sealed = sealed
        self._columns = field_columns(sealed)
        self._index, _ = read_index(files, index_path, sealed)

    def parts_of(self, group: int) -> ReusableParts:
        """Return the parts of a row group that are current. Raises the errors of reading it."""
        bitmap = self._index.bitmaps[group] if self._index.bitmaps else None
        if self._columns is None:
            return ReusableParts(bitmap=bitmap)
        summaries = self._index.summaries[group] if self._index.summaries else None
        if self._doubtful and self._doubtful.outdated_in(self._sealed, group).any():
            return ReusableParts(bitmap=bitmap)
        return ReusableParts(self._columns, bitmap, summaries)

    @cached_property
    def _doubtful(self) -> DoubtfulGroups | None:
        changes = file_changes(self._sealed.manifest.parser, self._parsers)
        if changes is None:
            return None
        with (
            suppress(OSError, UnusableIndexError),
            closing(self._files.open(self._index_path, read_only=True)) as file,
        ):
            return DoubtfulGroups(changes, self._sealed, SearchIndex(file, self._sealed.id))
        return DoubtfulGroups(changes, self._sealed, None)
