"""What one scan knows about the records with schemas in the row groups of a sealed segment."""

from collections.abc import Sequence
from functools import cached_property
from typing import Any

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.cells import Booleans
from millstream_server.runtime.system.cache_budget import LruCache
from millstream_server.schemas.decoding.registry import Schemas
from millstream_server.sealing.format_changes.schema_changes import (
    NAMING_COLUMNS,
    examined_note,
    is_stale,
    may_name_schemas,
    sufficient_note,
)
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.search.scan.source import UnreadableError
from millstream_server.search.scan.unreadable_rows import reads_keys
from millstream_server.storage.sealed.manifest import (
    WITHOUT_SCHEMAS,
    CorruptFileError,
    SchemaNote,
)

_ENTRY_BYTES = 512
_KEY_BYTES = 64


class GroupSchemas:
    """The methods raise RegistryNeeded, and the errors of ``SearchedSegment``."""

    def __init__(
        self,
        file: SealedFile,
        index: SearchIndex | None,
        cache: LruCache[Any],
        schemas: Schemas,
        task: pb.ScanTask,
    ) -> None:
        self.schemas = schemas
        self._file = file
        self._index = index
        self._cache = cache
        self._request = task.request
        self._is_erasure = task.request.HasField("erasure")
        # The row groups in which earlier scans have found no schema.
        self._known_plain = frozenset(task.archived.plain_groups)
        self._notes: dict[int, SchemaNote] = {}
        self._is_stale: dict[int, bool] = {}
        #: True if a rewrite of the file would spare later scans from decoding or examining rows.
        self.needs_refresh = False
        #: The row groups in which this scan has looked for schemas, and has found none.
        self.plain_groups: list[int] = []

    def needs_examination(self, number: int) -> bool:
        """True if ``note`` would read the records of a row group."""
        return self._known_note(number) is None

    def examine(self, numbers: Sequence[int]) -> None:
        """Examine some row groups, after a single download."""
        numbers = list(filter(self.needs_examination, numbers))
        only_keys = all(map(self._has_only_keys, numbers))
        try:
            self._file.require(numbers, [schema.KEY] if only_keys else NAMING_COLUMNS)
            for number in numbers:
                note = examined_note(self._file, number, only_keys=only_keys)
                self._keep(number, note)
                size_bytes = _ENTRY_BYTES + _KEY_BYTES * len(note.unknown)
                self._cache.put((self._file.id, "schemas", number), note, size_bytes)
                self.needs_refresh |= not only_keys and self._file.groups[number].schemas is None
        except CorruptFileError as error:
            raise UnreadableError(str(error)) from error

    def note(self, number: int) -> SchemaNote:
        """Return the note of a row group, which lists every schema that has become known."""
        if (note := self._known_note(number)) is None:
            self.examine([number])
            return self._notes[number]
        return note

    def is_stale(self, number: int) -> bool:
        """True if a row group must be decoded again, and nothing derived from it can be used.
        That also holds if one of its schemas lacks a named field, which no refresh changes."""
        if number not in self._is_stale:
            note = self.note(number)
            is_outdated = is_stale(note, self.schemas)
            self.needs_refresh |= is_outdated
            self._is_stale[number] = is_outdated or bool(self.schemas.edits_of(note.used))
        return self._is_stale[number]

    def is_unindexed(self, number: int) -> bool:
        """True if the index may not rule out any row of a row group. It lacks the original bytes
        of decoded records, which an erasure searches too."""
        note = self._known_note(number)
        if note is WITHOUT_SCHEMAS:
            return False
        return note is None or self.is_stale(number) or (self._is_erasure and note.has_text)

    def has_unreadable(self, number: int, *, needs_keys: bool) -> bool:
        """True if a row group is known to have had unreadable records when it was sealed. With
        ``needs_keys``, binary keys with unknown ids count too."""
        note = self._known_note(number)
        return note is not None and bool(note.unreadable or (needs_keys and note.unknown))

    def _known_note(self, number: int) -> SchemaNote | None:
        if number not in self._notes:
            group = self._file.groups[number]
            if group.schemas is None and self._is_cleared(number):
                self._notes[number] = WITHOUT_SCHEMAS
            elif note := sufficient_note(group, self.schemas):
                self._notes[number] = WITHOUT_SCHEMAS if note == WITHOUT_SCHEMAS else note
            elif note := self._cache.find((self._file.id, "schemas", number)):
                self._keep(number, note)
        return self._notes.get(number)

    def _keep(self, number: int, examined: SchemaNote) -> None:
        is_plain = examined == WITHOUT_SCHEMAS
        self._notes[number] = WITHOUT_SCHEMAS if is_plain else examined
        if is_plain:
            self.plain_groups.append(number)

    def _is_cleared(self, number: int) -> bool:
        """True if a row group without a note needs no examination. While the registry is empty, no
        key can be decoded, so keys matter only to a scan that reads them."""
        if number in self._known_plain:
            return True
        if not self._has_only_keys(number):
            return False
        if not self._file.groups[number].has_keys:  # Logs must not need the registry.
            return True
        return not self._reads_keys and self.schemas.is_empty

    def _has_only_keys(self, number: int) -> bool:
        """True if nothing but a key can name a schema."""
        return self._file.groups[number].schemas is None and not self._may_name_schemas[number]

    @cached_property
    def _reads_keys(self) -> bool:
        return reads_keys(self._request)

    @cached_property
    def _may_name_schemas(self) -> Booleans:
        def load() -> tuple[Booleans, int]:
            return may_name_schemas(self._file, self._index), _ENTRY_BYTES + len(self._file.groups)

        is_possible: Booleans = self._cache.get((self._file.id, "schemas"), load)
        return is_possible
