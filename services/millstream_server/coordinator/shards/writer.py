"""Writes a shard's batches in order, and retries each batch until its outcome is known.

A retry has exactly the same bytes, including the sequence number. The log therefore detects
duplicates (invariant 21, duplicate detection), and a write with an unknown outcome can be sent
again (invariant 28, shard ownership). After a definite rejection the writer sends nothing more,
because a batch would be missing. It still waits for the responses to all batches in flight.
Otherwise one of them could be stored after the next writer of the same epoch has started.
"""

import asyncio
from collections import deque
from collections.abc import Callable

import structlog
from msgspec import Struct, field

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import Reason
from millstream_server.coordinator.shards.config import ShardConfig, ShardKind
from millstream_server.coordinator.shards.log_interfaces import (
    LogUnavailable,
    ShardLog,
    WriteAnswer,
    WriteLink,
)

_log = structlog.get_logger()

# Errors after which the same batch may still be accepted.
_TRANSIENT = frozenset(
    {
        Reason.NOT_LEADER,
        Reason.LEADER_NOT_AVAILABLE,
        Reason.FENCED_LEADER_EPOCH,
        Reason.UNKNOWN_LEADER_EPOCH,
        Reason.NOT_ENOUGH_REPLICAS,
        Reason.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        Reason.UNKNOWN_TOPIC,
        Reason.UNKNOWN_PARTITION,
        Reason.INTERNAL,
        Reason.INTERNAL_TOPIC,
        Reason.THROTTLED,
        Reason.TIMED_OUT,
        Reason.NODE_SHUTTING_DOWN,
        Reason.STORAGE_ERROR,
        Reason.DISK_FULL,
        Reason.LOG_DAMAGED,
        Reason.UNAVAILABLE,
    }
)


# The reasons that mean that a batch is stored. DUPLICATE_SEQUENCE means that an earlier attempt
# stored it.
_STORED = frozenset({"", Reason.DUPLICATE_SEQUENCE})


class WriteRejected(Exception):
    """The log rejected a batch permanently, so the shard must be loaded again. ``reason`` is a name
    from ``errors.proto``."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(f"{reason}: {message}")
        self.reason = reason


class _ShardWrite(Struct):
    number: int
    batch: bytes
    stored: Callable[[], None]
    sent: bool = False
    answered: bool = False


class _LinkProgress(Struct):
    """The state of one link."""

    # Number of writes, from the start of the queue, that were sent on this link.
    sent: int = 0
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    # Closes the link if the leader does not respond in time.
    watchdog: asyncio.TimerHandle | None = None


class ShardWriter:
    """Writes the batches of one shard in one epoch."""

    def __init__(self, kind: ShardKind, log: ShardLog, config: ShardConfig, shard: int) -> None:
        self._kind = kind
        self._log = log
        self._config = config
        self._shard = shard
        self._writes: deque[_ShardWrite] = deque()
        self._number = 0
        self._rejected: WriteRejected | None = None
        self._progress: _LinkProgress | None = None
        self._work = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()

    @property
    def waiting(self) -> int:
        """Number of batches whose outcome is not known yet."""
        return len(self._writes)

    @property
    def waiting_bytes(self) -> int:
        """Total size of these batches."""
        return sum(len(write.batch) for write in self._writes)

    def append(self, batch: bytes, stored: Callable[[], None]) -> None:
        """Queue a batch. ``stored`` is called when this batch and all before it are stored."""
        self._number += 1
        self._writes.append(_ShardWrite(self._number, batch, stored))
        self._idle.clear()
        self._work.set()
        if self._progress is not None:
            self._progress.wake.set()

    async def flushed(self) -> None:
        """Wait until the outcome of everything queued so far is known."""
        await self._idle.wait()

    async def run(self) -> None:
        """Write until cancelled. Raises WriteRejected once the outcome of every batch is known."""
        backoff = Backoff(self._config.log_retry_ms, self._config.log_retry_ms_max)
        while True:
            await self._work.wait()
            before = self._number - len(self._writes)
            try:
                link = await self._log.connect()
                try:
                    await self._drive(link)
                finally:
                    link.abort()
            except LogUnavailable as error:
                if self._number - len(self._writes) > before:
                    backoff.reset()
                if self._writes:
                    _log.info(
                        self._kind.events.write_retried,
                        shard=self._shard,
                        reason=str(error),
                    )
                    await asyncio.sleep(backoff.next_s())

    async def _drive(self, link: WriteLink) -> None:
        """Send and receive on one link until it breaks. Raises LogUnavailable or WriteRejected."""
        progress = self._progress = _LinkProgress()
        sending = asyncio.ensure_future(self._send_all(link, progress))
        receiving = asyncio.ensure_future(self._receive_all(link, progress))
        try:
            await asyncio.wait((sending, receiving), return_when=asyncio.FIRST_COMPLETED)
            for task in (receiving, sending):
                if task.done():
                    task.result()
        finally:
            self._progress = None
            self._watch(link, progress, answered=True, last=True)
            for task in (sending, receiving):
                task.cancel()
            await asyncio.gather(sending, receiving, return_exceptions=True)

    async def _send_all(self, link: WriteLink, progress: _LinkProgress) -> None:
        limit = self._config.writes_in_flight_max
        while True:
            progress.wake.clear()
            while progress.sent < min(limit, len(self._writes)):
                write = self._writes[progress.sent]
                progress.sent += 1
                if not write.answered:
                    write.sent = True
                    self._watch(link, progress)
                    await link.send(write.number, write.batch)
            await progress.wake.wait()

    async def _receive_all(self, link: WriteLink, progress: _LinkProgress) -> None:
        while True:
            for answer in await link.receive():
                self._take(answer, progress)
            self._watch(link, progress, answered=True)
            progress.wake.set()

    def _watch(
        self,
        link: WriteLink,
        progress: _LinkProgress,
        *,
        answered: bool = False,
        last: bool = False,
    ) -> None:
        """Manage the timer that closes the link if the leader does not respond while batches are in
        flight."""
        if answered and progress.watchdog is not None:
            progress.watchdog.cancel()
            progress.watchdog = None
        if progress.watchdog is None and self._writes and not last:
            timeout_s = self._config.write_timeout_ms / 1000
            progress.watchdog = asyncio.get_running_loop().call_later(timeout_s, link.abort)

    def _take(self, answer: WriteAnswer, progress: _LinkProgress) -> None:
        """Handle a response. Raises LogUnavailable if batches must be sent again, and WriteRejected
        when the last batch gets its response after a rejection."""
        index = answer.number - self._writes[0].number if self._writes else -1
        if not 0 <= index < len(self._writes):
            return  # already handled on an earlier link
        if answer.reason in _TRANSIENT:
            raise LogUnavailable(f"{answer.reason}: {answer.message}")
        if answer.reason not in _STORED and self._rejected is None:
            if any(not write.answered for write in list(self._writes)[:index]):
                # The batch may have been rejected only because an earlier batch was rejected.
                raise LogUnavailable(f"{answer.reason}: an earlier batch is not stored yet")
            self._rejected = WriteRejected(answer.reason, answer.message)
            while not self._writes[-1].sent:
                self._writes.pop()
        self._writes[index].answered = True
        while self._writes and self._writes[0].answered:
            write = self._writes.popleft()
            progress.sent -= 1
            if self._rejected is None:
                write.stored()
        if not self._writes:
            self._work.clear()
            self._idle.set()
            if self._rejected is not None:
                raise self._rejected
