"""Schedules the records that are pushed to one peer, within the peer's credit. A consumer has one
queue for its `Fetch` stream, and a follower has one for each lane of its session.

Partitions take turns. A turn is at most one message, after which a partition with more records goes
to the back of the queue, so no partition starves another. Messages are built one at a time, so a
slow peer costs one message, its positions and two pool reads, however much it has requested.
Everything runs on the event loop unless its docstring says otherwise.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain

from millstream.record import iterate_frames
from millstream_protocol.errors import ServiceError
from millstream_server.broker.pushing.credit import Credit
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.reader import PoolRead, Reader
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.resources.runs import VERIFIED_BYTES
from millstream_server.storage.model.run import BatchRun

# Concurrent pool reads per queue. This limits the read-ahead for a slow peer.
_POOL_READS_MAX = 2
# Maximum overhead of an entry beyond its batches. It counts towards the message size.
_ENTRY_BYTES = 128


def join_entries(entries: Iterable[tuple[bytes, ...]]) -> bytes:
    """Return the serialised response that contains the entries, which are given as pieces."""
    return b"".join(chain.from_iterable(entries))


class PushedPartition(ABC):
    """One peer's position in one partition, and the offsets that were last sent to the peer."""

    __slots__ = (
        "closed",
        "key",
        "loaded",
        "needed_bytes",
        "queued",
        "replica",
        "sent_start",
        "sent_watermark",
        "trusted",
    )

    def __init__(self, key: tuple[bytes, int], replica: Replica) -> None:
        self.key = key
        self.replica = replica
        # High watermark and log start that were sent to the peer last.
        self.sent_watermark = -1
        self.sent_start = -1
        # False until the first records are sent, which are always verified. A peer that rejects
        # corrupt records fetches them again, so the broker then detects the corruption too.
        self.trusted = False
        # True while the partition is in the queue, waits for credit, or is being read.
        self.queued = False
        # Read but not sent yet.
        self.loaded: BatchRun | None = None
        # The credit that the next batch needs, if the batch was read and did not fit.
        self.needed_bytes = 0
        # True once nothing more is to be pushed.
        self.closed = False

    @property
    @abstractmethod
    def has_records(self) -> bool:
        """True if there is something to push now."""

    @property
    @abstractmethod
    def read_offset(self) -> int:
        """The offset of the next read."""

    @abstractmethod
    def read(self, offset: int, bytes_max: int) -> BatchRun:
        """Read the batches to push. Any thread. Raises ServiceError and StorageError."""

    def read_newest(self, bytes_max: int) -> BatchRun | None:
        """Return all records that the peer lacks, if the log has them in memory and they can be
        sent as they are. This is the usual case for a peer at the end of the log."""
        return None

    def read_at_once(self, offset: int, bytes_max: int) -> BatchRun | None:
        """Read records that are in memory. Return None if the read still needs a thread."""
        return self.read(offset, bytes_max)

    def prepare(self) -> bool:
        """Return False if the next read must wait for a download, after which the partition is
        offered again. Raises ServiceError."""
        return True

    @abstractmethod
    def lost(self, error: ServiceError) -> None:
        """The partition can no longer be read on this broker."""

    @property
    def progress_unknown(self) -> bool:
        """True if the peer does not know the high watermark or the log start."""
        return (
            self.sent_watermark != self.replica.state.high_watermark
            or self.sent_start != self.replica.log.start_offset
        )

    def take_progress(self) -> tuple[int, int]:
        """Return the high watermark and the log start offset, and mark them as sent."""
        self.sent_watermark = self.replica.state.high_watermark
        self.sent_start = self.replica.log.start_offset
        return self.sent_watermark, self.sent_start


class PushQueue[P: PushedPartition]:
    """Decides which partitions go into the next message to a peer, and reads their batches."""

    def __init__(
        self, context: BrokerContext, reader: Reader, message_bytes: int, *, throttled: bool
    ) -> None:
        """If ``throttled`` is true, the budget for cold reads applies to this queue."""
        self.credit = Credit()
        # Called when there may be something to push. The peer's stream replaces it.
        self.wake: Callable[[], None] = lambda: None
        # Partitions that may have records to push, in order, and those that wait for ``_feed``.
        self.ready: OrderedDict[P, None] = OrderedDict()
        self._starved: OrderedDict[P, None] = OrderedDict()
        # The maximum sizes of one turn and of one message.
        self.turn_bytes_max = message_bytes
        self.message_bytes = message_bytes
        self._context = context
        self._reader = reader
        self._throttled = throttled
        self._pool_reads = 0
        # Runs while a partition waits for something other than credit.
        self._timer: asyncio.TimerHandle | None = None

    def grant(self, size: int) -> None:
        """Add credit that the peer has granted."""
        self.credit.grant(size)
        if self._starved:
            self._feed()

    def offer(self, cursor: P) -> None:
        """Queue a partition if it has records to push."""
        if not cursor.queued and not cursor.closed and cursor.has_records:
            self.add(cursor)
            self.wake()

    def add(self, cursor: P, *, first: bool = False) -> None:
        """Queue a partition that is not closed, without calling ``wake``."""
        cursor.queued = True
        self.ready[cursor] = None
        if first:
            self.ready.move_to_end(cursor, last=False)

    def remove(self, cursor: P) -> None:
        """Stop pushing a partition."""
        cursor.closed = True
        cursor.loaded = None
        self.ready.pop(cursor, None)
        self._starved.pop(cursor, None)

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def take(self) -> Iterator[tuple[P, BatchRun]]:
        """Yield the runs for one message, and spend their credit. The caller must advance the
        partition of each run before it takes the next run, and must call this again while
        ``ready`` is not empty."""
        space = self.message_bytes
        # A small remainder stays empty, because filling it would cost a read and a turn.
        while self.ready and space > self.message_bytes // 8:
            cursor, _ = self.ready.popitem(last=False)
            cursor.queued = False
            if cursor.loaded is None:
                run = cursor.read_newest(min(space, self.turn_bytes_max, self.credit.bytes_left))
                if run is not None:  # The run fits, and leaves the partition with nothing to push.
                    self.credit.bytes_left -= len(run.data)
                    space -= len(run.data) + _ENTRY_BYTES
                    cursor.needed_bytes = 0
                    yield cursor, run
                    continue
            run = self._next_run(cursor, space)
            if run is None or not run.data:
                continue
            size = len(run.data)
            if space < size and space < self.message_bytes:
                cursor.loaded = run
                self.add(cursor, first=True)
                return
            if not self.credit.allows(size):
                # Drop the run. With many partitions, keeping it would use too much memory.
                cursor.needed_bytes = next(iterate_frames(run.data)).end
                self.add(cursor)
                continue
            self.credit.bytes_left -= size
            # Aborted batches are not sent, but reading them takes time.
            space -= max(size, run.stored_bytes) + _ENTRY_BYTES
            cursor.trusted = True
            yield cursor, run
            if cursor.has_records:
                self.add(cursor)

    def read_size(self, cursor: P, space: int) -> int:
        """Return how many bytes to read from a partition now, or 0 if it has to wait."""
        if not self.credit.allows(max(1, cursor.needed_bytes)):
            self._starve(cursor)
            return 0
        cursor.needed_bytes = 0
        size = max(1, min(space, self.turn_bytes_max, self.credit.bytes_left))
        return size if cursor.trusted else min(size, VERIFIED_BYTES)

    def hold(self, cursor: P, wait_s: float) -> None:
        """Delay a partition for ``wait_s``, or until the other waiting partitions are retried."""
        self._starve(cursor)
        if self._timer is None:
            self._timer = self._context.call_later(wait_s, self._end_hold)

    def _next_run(self, cursor: P, space: int) -> BatchRun | None:
        """Return the partition's next batches, or None if it has none or has to wait."""
        if cursor.loaded is not None:
            loaded = cursor.loaded
            cursor.loaded = None
            return loaded
        offset = cursor.read_offset
        if not cursor.replica.log.reads_from_memory(offset):
            space = self.message_bytes  # The result of a read on the pool begins a later message.
        size = self.read_size(cursor, space) if cursor.has_records else 0
        if not size:
            return None
        try:
            run = self._reader.read_now(cursor.replica, offset, cursor.read_at_once, offset, size)
            if run is None and not cursor.prepare():
                return None
        except ServiceError as error:
            cursor.lost(error)
            return None
        if run is None:
            self._load(cursor, offset, size)
        return run

    def _load(self, cursor: P, offset: int, size: int) -> None:
        """Read cold records, or records that are slow to convert, on the thread pool."""
        if self._pool_reads >= _POOL_READS_MAX:
            self._starve(cursor)
            return
        if self._throttled and (wait_s := self._reader.wait_s(cursor.replica, offset)):
            self.hold(cursor, wait_s)
            return
        self._pool_reads += 1
        cursor.queued = True
        job = partial(cursor.read, offset, size)
        size_of = _stored_bytes if self._throttled else None
        self._reader.submit(cursor.replica, offset, job, size_of, partial(self._loaded, cursor))

    def _loaded(self, cursor: P, read: PoolRead[BatchRun]) -> None:
        self._pool_reads -= 1
        self._feed()
        if cursor.closed:
            return
        try:
            cursor.loaded = read.result()
        except Exception as error:  # noqa: BLE001 - after a bug, the peer must not wait forever
            cursor.lost(cursor.replica.read_error(error))
        else:
            self.add(cursor, first=True)

    def _starve(self, cursor: P) -> None:
        cursor.queued = True
        self._starved[cursor] = None

    def _feed(self) -> None:
        self.ready.update(self._starved)
        self._starved.clear()
        self.wake()

    def _end_hold(self) -> None:
        self._timer = None
        self._feed()


def _stored_bytes(run: BatchRun) -> int:
    return run.stored_bytes or len(run.data)
