"""Protocols for a shard's log, which is a partition of an internal topic. Tests pass in a fake."""

from collections.abc import AsyncIterator, Sequence
from typing import Protocol

from msgspec import Struct


class LogUnavailable(Exception):
    """The partition's leader is unreachable or closed the call. The operation can be retried."""


class WriteAnswer(Struct, frozen=True):
    """The leader's response to one batch."""

    # The number given to ``send``.
    number: int
    # Error reason, see ``errors.proto``; empty if the batch is stored (below the high watermark).
    reason: str = ""
    message: str = ""


class WriteLink(Protocol):
    """A stream that sends batches to the leader, in order."""

    async def send(self, number: int, batch: bytes) -> None:
        """Send a batch. Raises LogUnavailable."""

    async def receive(self) -> Sequence[WriteAnswer]:
        """Return the next responses, in any order. Raises LogUnavailable when the link is
        closed."""

    def abort(self) -> None:
        """Close the link. ``receive`` and ``send`` then raise LogUnavailable."""


class LogChunk(Struct, frozen=True):
    """Batches read from the log, in order."""

    batches: Sequence[bytes]
    # Records below this offset could be read at the time of this read.
    high_watermark: int
    # First offset of the log.
    log_start_offset: int


class ShardLog(Protocol):
    """The log of one shard."""

    async def connect(self) -> WriteLink:
        """Open a link to the leader. Raises LogUnavailable."""

    def read(self, offset: int) -> AsyncIterator[LogChunk]:
        """Read from an offset, or from the start of the log if that is higher.

        Yields at least once, even if there is nothing to read. Raises LogUnavailable.
        """


class ShardLogs(Protocol):
    """The logs of all shards."""

    def shard(self, number: int) -> ShardLog:
        """The log of one shard."""

    async def close(self) -> None:
        """Close all connections."""
