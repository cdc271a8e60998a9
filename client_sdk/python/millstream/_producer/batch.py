"""A batch of records for one partition, from the first append to the delivery.

A batch stores its records as columns. They share one delivery result, so a receipt is only (batch,
index). This module does no I/O, and receives the time as an argument.
"""

import enum
import itertools
import operator
import struct
from array import array
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from typing import NamedTuple

from millstream._errors import MillstreamError
from millstream.record import compress, decode_records, decompress, encode_records
from millstream.record.batch import SEQUENCE_MODULUS
from millstream.record.columns import TIMESTAMP_DELTA_MS_MAX, RecordHeaders

# A record's overhead in bytes: the end positions of its key and value in the columns.
RECORD_OVERHEAD_BYTES = 8
_NO_HEADERS: RecordHeaders = ()
# The largest distance from the first timestamp. After a split, any record may be the first.
_DISTANCE_MS_MAX = TIMESTAMP_DELTA_MS_MAX // 2
_DELTA = struct.Struct("i")


class Durability(enum.IntEnum):
    """The durability guarantee of an acknowledged record."""

    UNSPECIFIED = 0
    LEADER_MEMORY = 1
    LEADER_DISK = 2
    REPLICATED_MEMORY = 3
    REPLICATED_DISK = 4


_UNSPECIFIED = Durability.UNSPECIFIED


class RecordMetadata(NamedTuple):
    """The topic, partition and offset at which a record was stored."""

    # Name of the topic.
    topic: str
    # Number of the partition.
    partition: int
    # Offset of the record. None with acks=0, and for a duplicate whose offset is no longer known.
    offset: int | None
    # Timestamp that consumers will see, in milliseconds since the Unix epoch.
    timestamp_ms: int
    # How safely the record is stored.
    durability: Durability = Durability.UNSPECIFIED

    @property
    def timestamp(self) -> int:
        """Kafka's name for ``timestamp_ms``."""
        return self.timestamp_ms


DeliveryCallback = Callable[[MillstreamError | None, RecordMetadata], object]
# The free bytes of a draft that takes no more records.
NO_BYTES = -1


class BatchDraft:
    """The records of a batch that may still grow.

    One thread adds records, while another may close the draft at any moment. A record's key is
    therefore added last, which makes the record complete. The appending thread then checks whether
    the record was included (``closed``, then ``end``).
    """

    __slots__ = (
        "_end",
        "batch",
        "callback",
        "callbacks",
        "closed",
        "free_bytes",
        "full",
        "granted",
        "headers",
        "keys",
        "next_timestamp_s",
        "timestamps",
        "values",
    )

    def __init__(self, batch: "Batch") -> None:
        self.batch = batch
        batch.draft = self
        self.values: list[bytes | None] = []
        self.keys: list[bytes | None] = []
        self.headers: dict[int, RecordHeaders] = {}
        # Runs of records with the same timestamp or callback, as (first index, value).
        self.timestamps: list[tuple[int, int]] = []
        self.callbacks: list[tuple[int, DeliveryCallback | None]] = []
        # Wall-clock time, in seconds, at which the next millisecond begins.
        self.next_timestamp_s = 0.0
        # Callback of the last record.
        self.callback: DeliveryCallback | None = None
        # The bytes of buffer.memory granted to the draft, and how many of them are unused.
        self.granted = 0
        self.free_bytes = 0
        # True if the next record did not fit, so there is no reason to linger.
        self.full = False
        self.closed = False
        self._end: dict[str, tuple[int, int]] = {}

    def end(self) -> tuple[int, int]:
        """Close the draft, and return its record count and ``granted``.

        Every call returns the same result.
        """
        self.closed = True
        return self._end.setdefault("end", (len(self.keys), self.granted))

    def withdraw(self) -> bool:
        """Close the draft without its records. Returns False if it was already closed with them."""
        self.closed = True
        return self._end.setdefault("end", (0, self.granted))[0] == 0

    def take_time(self, now_s: float) -> bool:
        """Use the current millisecond as the timestamp of the next records.

        Returns False if it is too far from the timestamp of the first record.
        """
        now_ms = int(now_s * 1000)
        if not self.fits_timestamp(now_ms):
            return False
        self.set_timestamp(now_ms)
        self.next_timestamp_s = (now_ms + 1) / 1000
        return True

    def set_timestamp(self, timestamp_ms: int) -> None:
        """Give the next records this timestamp."""
        if not self.timestamps or self.timestamps[-1][1] != timestamp_ms:
            self.timestamps.append((len(self.values), timestamp_ms))

    def fits_timestamp(self, timestamp_ms: int) -> bool:
        """True if this batch can hold a record of this timestamp."""
        return not self.timestamps or abs(timestamp_ms - self.timestamps[0][1]) <= _DISTANCE_MS_MAX

    def take_timestamps(self, timestamps_ms: list[int]) -> int:
        """Give the next records one timestamp each, and return the number of these records.

        This stops before the first timestamp that is too far from that of the first record.
        """
        runs = self.timestamps
        base_ms = runs[0][1] if runs else timestamps_ms[0]
        allowed = range(base_ms - _DISTANCE_MS_MAX, base_ms + _DISTANCE_MS_MAX + 1)
        taken = list(itertools.takewhile(allowed.__contains__, timestamps_ms))
        previous = [runs[-1][1] if runs else None, *taken]
        begins_run = map(operator.ne, taken, previous)
        runs.extend(itertools.compress(enumerate(taken, len(self.values)), begins_run))
        self.next_timestamp_s = 0.0
        return len(taken)

    def set_headers(self, headers: list[RecordHeaders]) -> None:
        """Give each of the next records its headers."""
        self.headers.update(itertools.compress(enumerate(headers, len(self.values)), headers))

    def set_callback(self, callback: DeliveryCallback | None) -> None:
        """Give the next records this callback."""
        self.callbacks.append((len(self.values), callback))
        self.callback = callback


def run_ranges[T](runs: Sequence[tuple[int, T]], count: int) -> list[tuple[int, int, T]]:
    """Return the runs of ``count`` records as (first index, end index, value)."""
    found = []
    for begin, item in reversed(runs):
        found.append((begin, count, item))
        count = begin
    return found[::-1]


class Batch:
    """A batch of records for one partition, with its delivery state."""

    __slots__ = (
        "__weakref__",
        "abandoned",
        "append_timestamp_ms",
        "attempts",
        "attributes",
        "base_offset",
        "base_sequence",
        "before_restore",
        "bytes",
        "callbacks",
        "claims",
        "count",
        "created_ms",
        "done",
        "draft",
        "durability",
        "encoded",
        "error",
        "first",
        "has_keys",
        "headers",
        "indeterminate",
        "keys",
        "last_failure",
        "needs_new_epoch",
        "outstanding",
        "partition",
        "parts",
        "payload",
        "throttled",
        "timestamps",
        "topic",
        "values",
        "waiters",
    )  # fmt: skip

    def __init__(self, topic: str, partition: int, created_ms: int) -> None:
        self.topic = topic
        self.partition = partition
        # The monotonic time of the first record, from which delivery.timeout.ms is counted.
        self.created_ms = created_ms
        # The draft to which records are added, or None once the batch is closed.
        self.draft: BatchDraft | None = None
        # Set when the batch is closed. The columns are kept until the batch is encoded.
        self.count = 0
        self.values: Sequence[bytes | None] = ()
        self.keys: Sequence[bytes | None] = ()
        self.has_keys = False
        # Headers by record index, for the records that have any.
        self.headers: dict[int, RecordHeaders] | None = None
        # Runs of timestamps and callbacks, as in the draft. None means no callback.
        self.timestamps: Sequence[tuple[int, int]] = ()
        self.callbacks: Sequence[tuple[int, DeliveryCallback | None]] = ()
        # Bytes of buffer.memory that the batch takes.
        self.bytes = 0
        # Set when encoded.
        self.encoded = False
        self.attributes = 0
        self.payload = b""
        # Set when the batch is first sent, and -1 until then. Retries keep the sequence number
        # (invariant 23, batches in flight).
        self.base_sequence = -1
        self.attempts = 0
        # True while a request with this batch is in flight.
        self.outstanding = False
        # True if an attempt may have appended the batch without an acknowledgement.
        self.indeterminate = False
        # Why the last attempt failed.
        self.last_failure: MillstreamError | None = None
        # The quota because of which the leader has delayed the batch.
        self.throttled: MillstreamError | None = None
        # True if the batch was definitely not appended, and needs a new producer epoch to be sent.
        self.needs_new_epoch = False
        # True if the batch was first sent before the cluster was restored from a backup or emptied.
        self.before_restore = False
        # True if the application has received an error. The batch is kept until the broker
        # responds.
        self.abandoned = False
        # The result of the delivery.
        self.done = False
        self.error: MillstreamError | None = None
        # The indexes of the records whose failure the application has received or is waiting for.
        # The parts of a split batch share its claims, in which their records begin at ``first``.
        self.claims: dict[object, range] = {}
        self.first = 0
        self.base_offset: int | None = None
        self.append_timestamp_ms: int | None = None
        self.durability = _UNSPECIFIED
        # Each is called once, when the batch is done.
        self.waiters: list[Callable[[Batch], object]] = []
        # The batches that this one was split into, each with the index of its first record here.
        self.parts: Sequence[tuple[int, Batch]] = ()

    # ---- collecting records

    @property
    def size(self) -> int:
        """Number of records so far."""
        draft = self.draft
        return self.count if draft is None else len(draft.keys)

    def close(self) -> int:
        """Take over the draft's records, and return the bytes of buffer.memory that are unused."""
        draft = self.draft
        if draft is None:
            return 0
        count, granted = draft.end()
        free_bytes, draft.free_bytes = draft.free_bytes, NO_BYTES
        self.bytes = granted - free_bytes
        # Copy them, because an interrupted append may continue to write to the draft.
        self.values, self.keys = draft.values[:count], draft.keys[:count]
        self.has_keys = any(self.keys) or self.keys.count(None) != count
        self.headers = draft.headers
        self.timestamps = draft.timestamps[: bisect_left(draft.timestamps, (count,))]
        if draft.callbacks:
            self.callbacks = draft.callbacks[: bisect_left(draft.callbacks, (count,))]
        self.count = count
        self.draft = None
        return free_bytes

    def encode(self, codec: int) -> None:
        """Encode the payload and drop the columns, in any thread. Later calls do nothing."""
        if self.encoded:
            return
        count = self.count
        keys = self.keys if self.has_keys else None
        headers = None
        if self.headers:
            headers = list(map(self.headers.get, range(count), itertools.repeat(_NO_HEADERS)))
        deltas = self._timestamp_deltas(count) if len(self.timestamps) > 1 else None
        payload = encode_records(self.values, keys, deltas, headers)
        self.payload = compress(codec, payload) if codec else payload
        self.attributes = codec
        self.encoded = True
        self.values, self.keys, self.headers = (), (), None

    def drop(self) -> None:
        """Free the memory of the records: they will not be sent again."""
        self.payload = b""
        self.values, self.keys, self.headers = (), (), None

    def _timestamp_deltas(self, count: int) -> Sequence[int]:
        # Every log line may be a run of its own, so no Python statement runs once per run.
        begins = list(map(operator.itemgetter(0), self.timestamps))
        lengths = map(operator.sub, [*begins[1:], count], begins)
        timestamps = map(operator.itemgetter(1), self.timestamps)
        deltas = map(operator.sub, timestamps, itertools.repeat(self.timestamps[0][1]))
        return array("i", b"".join(map(operator.mul, map(_DELTA.pack, deltas), lengths)))

    def split(self, starts: Sequence[int]) -> "list[Batch]":
        """Split a batch that the broker has rejected into parts that begin at these indexes.

        The records keep their sequence numbers, so the retry stays idempotent. This batch is done
        when all parts are.
        """
        columns = decode_records(decompress(self.attributes, self.payload), self.count)
        values = columns.values or [None] * self.count
        self.claim_for_callbacks()
        parts = []
        for begin, end in itertools.pairwise([*starts, self.count]):
            part = Batch(self.topic, self.partition, self.created_ms)
            first = bisect_left(self.timestamps, (begin + 1,)) - 1
            runs = self.timestamps[first : bisect_left(self.timestamps, (end,))]
            part.timestamps = [(max(0, start - begin), timestamp) for start, timestamp in runs]
            keys = columns.keys[begin:end] if columns.keys else None
            headers = columns.headers[begin:end] if columns.headers else None
            deltas = part._timestamp_deltas(end - begin) if len(part.timestamps) > 1 else None
            payload = encode_records(values[begin:end], keys, deltas, headers)
            part.payload = compress(self.attributes, payload)
            part.attributes = self.attributes
            part.count = end - begin
            part.claims, part.first = self.claims, self.first + begin
            part.has_keys = self.has_keys
            part.encoded = True
            part.base_sequence = (self.base_sequence + begin) % SEQUENCE_MODULUS
            part.bytes = self.bytes * end // self.count - self.bytes * begin // self.count
            part.attempts = self.attempts
            part.indeterminate = self.indeterminate
            part.before_restore = self.before_restore
            parts.append(part)
        self.bytes = 0
        self.drop()
        self.parts = list(zip(starts, parts, strict=True))
        for part in parts:
            part.add_waiter(lambda _: self._complete_when_parts_are())
        return parts

    def part_at(self, index: int) -> "tuple[Batch, int]":
        """Return the part of a split batch that has a record, and the record's index in it."""
        start, part = self.parts[bisect_left(self.parts, (index + 1,)) - 1]
        return part, index - start

    def _complete_when_parts_are(self) -> None:
        if all(part.done for _, part in reversed(self.parts)):
            failed = [part.error for _, part in self.parts if part.error is not None]
            self.complete(failed[0] if failed else None)

    # ---- delivery

    def forget_sequence(self) -> None:
        """Let a batch that was definitely not appended be sent like a new one."""
        self.base_sequence = -1
        self.needs_new_epoch = self.before_restore = False

    def complete(
        self,
        error: MillstreamError | None = None,
        base_offset: int | None = None,
        append_timestamp_ms: int | None = None,
        durability: Durability = Durability.UNSPECIFIED,
    ) -> None:
        """Store the result of the delivery and call the waiters. Later calls do nothing."""
        if self.done:
            return
        self.error = error
        self.base_offset = base_offset
        self.append_timestamp_ms = append_timestamp_ms
        self.durability = durability
        self.done = True
        while self.waiters:
            try:
                self.waiters.pop()(self)
            except RuntimeError:  # the event loop that waits is closed
                continue

    def claim(self, begin: int, end: int) -> None:
        """Note that the application knows the result of these records."""
        indexes = range(self.first + begin, self.first + end)
        self.claims[indexes] = indexes

    def claim_for_callbacks(self) -> None:
        """Claim the records that have a delivery callback, which a flush calls before it raises."""
        for begin, end, callback in run_ranges(self.callbacks, self.count):
            if callback is not None:
                self.claim(begin, end)

    def copy_for_callbacks(self) -> "Batch":
        """Return a copy with the result, which can be released while a request still needs the
        records of this batch."""
        made = copy(self)
        made.bytes = 0
        made.drop()
        return made

    def add_waiter(self, waiter: "Callable[[Batch], object]") -> None:
        """Call ``waiter(batch)`` when the batch is done, or immediately if it is already done.

        The waiter may be called twice if another thread completes the batch at the same time.
        """
        self.waiters.append(waiter)
        if self.done:
            waiter(self)

    def drop_waiter(self, waiter: "Callable[[Batch], object]") -> None:
        """Remove a waiter. This is thread-safe."""
        with suppress(ValueError):
            self.waiters.remove(waiter)

    def timestamp_ms(self, index: int) -> int:
        """Timestamp of a record as consumers will see it."""
        if self.append_timestamp_ms is not None:
            return self.append_timestamp_ms
        return self.timestamps[bisect_left(self.timestamps, (index + 1,)) - 1][1]

    def metadata(self, index: int) -> RecordMetadata:
        """Return a record's metadata. The offset is None unless the delivery succeeded."""
        if self.parts:
            return Batch.metadata(*self.part_at(index))
        offset = None if self.base_offset is None else self.base_offset + index
        fields = self.topic, self.partition, offset, self.timestamp_ms(index), self.durability
        return tuple.__new__(RecordMetadata, fields)

    def peek_error(self, index: int) -> MillstreamError | None:
        """Return a record's delivery error, or None if it has not failed."""
        return Batch.peek_error(*self.part_at(index)) if self.parts else self.error

    def error_of(self, index: int) -> MillstreamError | None:
        """Like ``peek_error``, but the error now counts as reported to the application."""
        if (error := self.peek_error(index)) is not None:
            self.claim(index, index + 1)
        return error

    def result_of(self, index: int) -> RecordMetadata:
        """Return the metadata of a record in a finished batch, or raise its delivery error."""
        error = self.error_of(index)
        if error is not None:
            # All records of the batch share the error: do not let tracebacks pile up on it.
            raise error.with_traceback(None)
        return self.metadata(index)
