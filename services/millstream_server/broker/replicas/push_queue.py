"""Hands out the bytes of logs to one peer by credit: to a consumer on its `Fetch` stream, to a
follower on each lane of its session.

A turn is at most one message's worth of a partition. One with more to push then queues up again
behind all others, so no partition starves another. Messages are made one at a time, so a slow peer
costs one message, its positions and two cold reads, however much it asked for. Everything runs on
the event loop unless it says otherwise.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Iterator
from typing import Generic, TypeVar

from millstream.record import iterate_frames
from millstream_protocol.errors import ServiceError
from millstream_server.broker.replicas.cold_reads import ColdReads
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.credit import Credit
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.runs import VERIFIED_BYTES, Run
from millstream_server.storage.model.errors import StorageError

# Cold reads of one queue at a time: bounds what is read ahead of a slow peer.
_COLD_READS_MAX = 2
# Room that an entry takes at most beside its batches, so that a message stays near its size.
_ENTRY_BYTES = 128


class PushedPartition(ABC):
    """One partition as one peer reads it, with what the peer knows already."""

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
        # False until the first records were sent: those are always verified. A peer that refuses
        # damaged ones comes back to where they begin, and so the broker notices them too.
        self.trusted = False
        # True while its turn will come: it is in the queue, waits for credit, or is being read.
        self.queued = False
        # Read but not sent yet.
        self.loaded: Run | None = None
        # Credit that the next batch takes, if that is known because it was not there.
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
        """Where to read what is to be pushed next."""

    @abstractmethod
    def read(self, offset: int, bytes_max: int) -> Run:
        """What is to be pushed from ``read_offset`` on. Any thread. Raises ServiceError and
        StorageError."""

    def read_at_once(self, offset: int, bytes_max: int) -> Run | None:
        """As ``read``, of records in memory; None if that is work for a thread all the same."""
        return self.read(offset, bytes_max)

    @abstractmethod
    def lost(self, refusal: ServiceError) -> None:
        """The partition cannot be read here any more."""

    @property
    def progress_unknown(self) -> bool:
        """True if the peer does not know the high watermark or the log start."""
        return (
            self.sent_watermark != self.replica.state.high_watermark
            or self.sent_start != self.replica.start_offset
        )

    def tell_progress(self) -> tuple[int, int]:
        """High watermark and log start, which are sent now."""
        self.sent_watermark = self.replica.state.high_watermark
        self.sent_start = self.replica.start_offset
        return self.sent_watermark, self.sent_start


P = TypeVar("P", bound=PushedPartition)


class PushQueue(Generic[P]):
    """See the module's docstring."""

    def __init__(
        self, context: BrokerContext, message_bytes: int, pauses: ColdReads | None = None
    ) -> None:
        """``pauses``: between cold reads, if new records come before them."""
        self.credit = Credit()
        # Set when there may be something to push.
        self.wake = asyncio.Event()
        # Partitions that may have records to push, in turn; those that wait until ``_feed``.
        self.ready: OrderedDict[P, None] = OrderedDict()
        self._starved: OrderedDict[P, None] = OrderedDict()
        # The most that one turn takes.
        self.turn_bytes_max = message_bytes
        self._message_bytes = message_bytes
        self._context = context
        self._pauses = pauses
        self._cold_reads = 0
        # Runs while a partition waits for something else than credit.
        self._timer: asyncio.TimerHandle | None = None

    def grant(self, size: int) -> None:
        """The peer takes so many bytes more."""
        self.credit.grant(size)
        if self._starved:
            self._feed()

    def offer(self, one: P) -> None:
        """There may be something to push of a partition."""
        if not one.queued and not one.closed and one.has_records:
            self._queue(one)
            self.wake.set()

    def remove(self, one: P) -> None:
        """Stop pushing a partition."""
        one.closed = True
        one.loaded = None
        self.ready.pop(one, None)
        self._starved.pop(one, None)

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def take(self) -> Iterator[tuple[P, Run]]:
        """What goes into one message now; uses up credit. The caller advances the partition of each
        run before it asks for the next one."""
        room = self._message_bytes
        # Less room is left empty: it would cost a read, and then a turn, for next to nothing.
        while self.ready and room > self._message_bytes // 8:
            one, _ = self.ready.popitem(last=False)
            one.queued = False
            run = self._next_run(one, room)
            if run is None or not run.data:
                continue
            size = len(run.data)
            if room < size and room < self._message_bytes:
                one.loaded = run
                self._queue(one, first=True)
                return
            if not self.credit.allows(size):
                # Not kept: a little credit for many partitions would hold very much memory.
                one.needed_bytes = next(iterate_frames(run.data)).end
                self._queue(one)
                continue
            self.credit.spend(size)
            room -= size + _ENTRY_BYTES
            one.trusted = True
            yield one, run
            if one.has_records:
                self._queue(one)

    def read_size(self, one: P, room: int) -> int:
        """How much to read of a partition now; 0 if it has to wait."""
        if not self.credit.allows(max(1, one.needed_bytes)):
            self._starve(one)
            return 0
        one.needed_bytes = 0
        size = max(1, min(room, self.turn_bytes_max, self.credit.bytes_left))
        return size if one.trusted else min(size, VERIFIED_BYTES)

    def hold(self, one: P, wait_s: float) -> None:
        """Let a partition wait for so long, or until others may try again."""
        self._starve(one)
        if self._timer is None:
            self._timer = self._context.call_later(wait_s, self._end_hold)

    def _next_run(self, one: P, room: int) -> Run | None:
        """Records at a partition's position; None if there are none, or if it has to wait."""
        if one.loaded is not None:
            run, one.loaded = one.loaded, None
            return run
        size = self.read_size(one, room) if one.has_records else 0
        if not size:
            return None
        offset = one.read_offset
        if not one.replica.log.reads_from_memory(offset):
            self._load(one, offset, size, self._pauses)
            return None
        try:
            read = one.read_at_once(offset, size)
        except (ServiceError, StorageError) as error:
            one.lost(one.replica.read_refusal(error))
            return None
        if read is None:
            self._load(one, offset, size, None)
        return read

    def _load(self, one: P, offset: int, size: int, pauses: ColdReads | None) -> None:
        """Read on a thread, a few at a time: older records, and those that must be converted."""
        if self._cold_reads >= _COLD_READS_MAX:
            self._starve(one)
            return
        context, began_s = self._context, self._context.loop_time()
        if pauses is not None and (wait_s := pauses.wait_s(began_s)):
            self.hold(one, wait_s)
            return
        self._cold_reads += 1
        one.queued = True

        def loaded(run: Run | None, error: BaseException | None) -> None:
            self._cold_reads -= 1
            self._feed()
            if one.closed:
                return
            if error is not None:
                one.lost(one.replica.read_refusal(error))
            elif run is not None:
                if pauses is not None:
                    pauses.took(run.stored_bytes or len(run.data), began_s, context.loop_time())
                one.loaded = run
                self._queue(one, first=True)

        context.reads.submit(lambda: one.read(offset, size), loaded)

    def _queue(self, one: P, *, first: bool = False) -> None:
        one.queued = True
        self.ready[one] = None
        if first:
            self.ready.move_to_end(one, last=False)

    def _starve(self, one: P) -> None:
        one.queued = True
        self._starved[one] = None

    def _feed(self) -> None:
        self.ready.update(self._starved)
        self._starved.clear()
        self.wake.set()

    def _end_hold(self) -> None:
        self._timer = None
        self._feed()
