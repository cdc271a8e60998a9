"""The log that the copier reads: a leader's own, or a leader's over the network."""

from collections.abc import Sequence
from typing import Protocol

from msgspec import Struct

from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.epochs import EpochStart
from millstream_server.storage.model.offset_ranges import OffsetRange


class CapturedLogState(Struct, frozen=True, kw_only=True):
    """A log at the moment of its capture."""

    log_start_offset: int
    # The high watermark.
    end_offset: int
    epochs: tuple[EpochStart, ...]
    # The producer snapshot at ``end_offset`` without aborted transactions, or empty.
    producers: bytes = b""
    is_compacted: bool = False
    # The size of a compacted log's batches.
    size_bytes: int = 0
    # Neither the log nor its archive has the records of the erasures up to this number.
    erasure: int = 0


class TrimmedError(Exception):
    """The requested offset was deleted from the log after its capture."""

    def __init__(self, log_start_offset: int) -> None:
        super().__init__(f"the log now starts at offset {log_start_offset}")
        self.log_start_offset = log_start_offset


class LogSource(Protocol):
    """A captured log, including its archived part. Compaction does not change it. The methods may
    raise TrimmedError, and any other error fails the copy."""

    @property
    def state(self) -> CapturedLogState:
        """The state at the capture."""

    async def read(self, start_offset: int, end_offset: int, bytes_max: int) -> bytes:
        """Return framed batches, beginning with the one that contains ``start_offset``, including
        markers and aborted batches. They may reach beyond both offsets."""

    async def aborted(self, start_offset: int, end_offset: int) -> Sequence[AbortedTransaction]:
        """Return the aborted transactions that overlap a range of offsets."""

    async def sealed(self, start_offset: int, end_offset: int) -> Sequence[OffsetRange]:
        """Return the offsets of the sealed segments within a range, ascending."""

    async def copy_sealed(
        self, offsets: OffsetRange, store: ObjectStore, folder: PartitionFolder, stem: ObjectStem
    ) -> ArchivedSegment | None:
        """Upload a sealed segment's files as they are. Return None if it has been replaced."""
