"""Reads a captured log from its leader."""

import asyncio
from collections.abc import Sequence
from tempfile import TemporaryFile
from typing import Any

from msgspec import json
from msgspec.structs import replace

from millstream.v1 import backup_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.archive.manifests.format import ArchivedSegment, ObjectRef
from millstream_server.archive.manifests.names import (
    ABORTED,
    INDEX,
    OUTLINE,
    PARQUET,
    ObjectStem,
    PartitionFolder,
)
from millstream_server.archive.store.errors import CorruptSourceError
from millstream_server.archive.store.interface import FilePart, ObjectStore
from millstream_server.backup.separate.client import BackupClient
from millstream_server.backup.source import CapturedLogState, TrimmedError
from millstream_server.runtime.system.production import SystemFile
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.offset_ranges import OffsetRange

_SUFFIXES = {"parquet": PARQUET, "outline": OUTLINE, "index": INDEX, "aborted": ABORTED}
_READ_BYTES = 1024 * 1024


class RemoteLog:
    """Implements ``LogSource``. The methods raise ServiceError and TrimmedError."""

    def __init__(
        self, client: BackupClient, leader_id: int, log: pb.CapturedLog, state: CapturedLogState
    ) -> None:
        self._client = client
        self._leader_id = leader_id
        self._log = log
        self.state = state

    @classmethod
    async def open(
        cls, client: BackupClient, leader_id: int, cut_id: bytes, key: LogKey
    ) -> "RemoteLog":
        """Fetch the state of a log at a cut."""
        log = pb.CapturedLog(cut_id=cut_id, topic_id=key.topic_id, partition=key.partition)
        response = await client.ask_leader(leader_id, pb.DescribeCapturedLogRequest(log=log))
        return cls(client, leader_id, log, json.decode(response.state, type=CapturedLogState))

    async def read(self, start_offset: int, end_offset: int, bytes_max: int) -> bytes:
        """Return stored batches."""
        offsets = OffsetRange(start_offset, end_offset)
        return await self._read(pb.CAPTURED_PART_BATCHES, offsets, max_bytes=bytes_max)

    async def aborted(self, start_offset: int, end_offset: int) -> Sequence[AbortedTransaction]:
        """Return the aborted transactions that overlap a range."""
        data = await self._read(pb.CAPTURED_PART_ABORTED, OffsetRange(start_offset, end_offset))
        return json.decode(data, type=list[AbortedTransaction])

    async def sealed(self, start_offset: int, end_offset: int) -> Sequence[OffsetRange]:
        """Return the offsets of the sealed segments within a range, including archived ones."""
        data = await self._read(
            pb.CAPTURED_PART_SEALED_RANGES, OffsetRange(start_offset, end_offset)
        )
        return [
            OffsetRange(start, end) for start, end in json.decode(data, type=list[tuple[int, int]])
        ]

    async def copy_sealed(
        self, offsets: OffsetRange, store: ObjectStore, folder: PartitionFolder, stem: ObjectStem
    ) -> ArchivedSegment | None:
        """Copy the files of a sealed segment. Returns None if they have been replaced."""
        data = await self._read(pb.CAPTURED_PART_SEALED_ENTRY, offsets)
        entry: ArchivedSegment | None = json.decode(data, type=ArchivedSegment | None)
        if entry is None:
            return None
        copies = {}
        for field, suffix in _SUFFIXES.items():
            original = getattr(entry, field)
            if original is None:
                continue
            ref = replace(original, name=f"{stem}{suffix}")
            try:
                await self._copy_file(offsets, suffix, ref, store, folder.key(ref.name))
            except CorruptSourceError:
                return None
            copies[field] = ref
        return replace(entry, **copies)

    async def _copy_file(
        self, offsets: OffsetRange, suffix: str, ref: ObjectRef, store: ObjectStore, key: str
    ) -> None:
        """The upload compares the size and the checksum."""
        with TemporaryFile() as temporary:
            file = SystemFile(temporary.fileno())
            position = 0
            while position < ref.size_bytes:
                wanted = {"suffix": suffix, "position": position, "max_bytes": _READ_BYTES}
                data = await self._read(pb.CAPTURED_PART_SEALED_FILE, offsets, **wanted)
                if not data:
                    break
                await asyncio.to_thread(file.write, position, (data,))
                position += len(data)
            await store.upload(key, [FilePart(file, ref.size_bytes, ref.crc32c)])

    async def _read(
        self, part: pb.CapturedPart.ValueType, offsets: OffsetRange, **fields: Any
    ) -> bytes:
        request = pb.ReadCapturedLogRequest(
            log=self._log, part=part, start_offset=offsets.start, end_offset=offsets.stop, **fields
        )
        try:
            data: bytes = (await self._client.ask_leader(self._leader_id, request)).data
        except ServiceError as error:
            start_offset = error.metadata.get("log_start_offset")
            if start_offset:
                raise TrimmedError(int(start_offset)) from None
            raise
        return data
