"""Takes records from the application and appends them to batches.

Every record goes to its partition's draft, which is a batch that may still grow. The sender may
close a draft at any moment. A draft is granted ``buffer.memory`` in steps, starting with 16 KiB, so
most calls of ``append`` need no memory accounting.

Signal handlers, finalizers and log handlers may send in the middle of an append, and an exception
such as Ctrl-C may interrupt an append at any point. The accumulator then creates a new intake with
its own drafts. The old intake's drafts are left as they are, and their complete records are sent.
"""

import threading
import time
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import accumulate, compress, repeat
from operator import add, gt, length_hint
from typing import Any, Protocol

from millstream._client.clock import Clock
from millstream._client.config import ProducerConfig
from millstream._client.moments import Time
from millstream._client.retry import Random
from millstream._errors import InvalidRequestError, RecordTooLargeError, UnknownPartitionError
from millstream._producer.batch import (
    NO_BYTES,
    RECORD_OVERHEAD_BYTES,
    Batch,
    BatchDraft,
    DeliveryCallback,
)
from millstream._producer.partition_queue import PartitionQueue, TopicQueues
from millstream._producer.partitioner import partitioner_of
from millstream._producer.record_input import (
    RecordDetails,
    as_headers,
    checked_timestamp,
    headers_bytes,
    headers_overhead,
    sized,
)
from millstream._producer.split_lines import PIECES_BYTES_MAX, line_end, line_start
from millstream.record.columns import RecordHeaders
from millstream.record.key_hashes import Partitioner

HeadersInput = Mapping[str, Any] | Iterable[tuple[str, Any]] | None
# A batch, and the index of a record in it.
BatchSlot = tuple[Batch, int]

# A draft's first grant. It is small, so that many idle partitions do not exhaust buffer.memory.
_GRANT_BYTES = 16 * 1024
# How many keys per topic are cached with their partition.
_CACHED_KEYS_MAX = 16_384
# A full cache is cleared only after this many misses, so that unique keys rarely pay to fill it.
_MISSES_MAX = 131_072
# Longer keys are not cached, which limits the keys of a topic's cache to 8 MiB.
_CACHED_KEY_BYTES_MAX = 512
# How long to wait for another thread's append, which normally takes microseconds. A thread that
# takes this long was interrupted, and the interrupting function may be waiting for this thread.
_TURN_MS = 100
# These errors reject a record without changing any state.
_REFUSALS = (RecordTooLargeError, UnknownPartitionError, InvalidRequestError)


class Append(Protocol):
    """The signature of ``RecordIntake.append``. It returns None for a typed topic."""

    def __call__(
        self,
        topic: Any,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        partition: int | None = None,
        timestamp_ms: Time | None = None,
        on_delivery: DeliveryCallback | None = None,
    ) -> BatchSlot | None:
        """Append a record."""


class Memory(Protocol):
    """The queues in which batches wait to be sent, and their shared memory limit."""

    def free_bytes(self) -> int:
        """Return the number of unused bytes of buffer.memory."""

    def queues_of(self, topic: str) -> TopicQueues | None:
        """Return a topic's queues, or None if the topic is not known yet.

        Raises an error if the producer accepts no more records.
        """

    def add(self, queue: PartitionQueue, batch: Batch) -> None:
        """Queue a batch that has its first record. Raises like ``queues_of``."""

    def draft_full(self) -> None:
        """Report that a batch is full and can be sent immediately."""

    def renew(self, intake: "RecordIntake") -> "RecordIntake":
        """Replace this intake if it is still the current one, and return the current intake."""


class PartitionLane:
    """A partition's queue, and the draft to which its records are currently appended."""

    __slots__ = ("draft", "queue")

    def __init__(self, queue: PartitionQueue) -> None:
        self.queue = queue
        self.draft = _CLOSED


_CLOSED = BatchDraft(Batch("", -1, 0))
_CLOSED.free_bytes = NO_BYTES
_CLOSED.end()


class TopicLanes:
    """The lanes of one topic."""

    __slots__ = (
        "_last_sticky",
        "_random",
        "by_key",
        "by_number",
        "misses",
        "partitioner",
        "queues",
        "sticky",
    )

    def __init__(self, queues: TopicQueues, random: Random) -> None:
        self.queues = queues
        self._random = random
        self.by_number: dict[int, PartitionLane] = {}
        # None until the first key. The lanes are dropped when the topic's hash changes.
        self.partitioner: Partitioner | None = None
        # The lanes of recently used keys.
        self.by_key: dict[bytes, PartitionLane] = {}
        # How many keys were not found in ``by_key`` since it became full.
        self.misses = 0
        # The lane for records without a key, until its batch is full or sent. If this is None, the
        # next such record chooses a lane.
        self.sticky: PartitionLane | None = None
        self._last_sticky = 0

    def lane(self, partition: int) -> PartitionLane:
        """The lane of a partition. Raises UnknownPartitionError."""
        lane = self.by_number.get(partition)
        if lane is None:
            partitions = self.queues.partitions
            if not 0 <= partition < len(partitions):
                raise UnknownPartitionError(
                    f"{self.queues.name} has partitions 0 to {len(partitions) - 1}, not {partition}"
                )
            lane = self.by_number[partition] = PartitionLane(partitions[partition])
        return lane

    def choose_sticky(self) -> PartitionLane:
        """Choose another partition for records without a key, one with a leader if possible."""
        partitions = self.queues.info.partitions
        led = [p.partition for p in partitions if p.leader_id is not None]
        others = led or list(range(len(partitions)))
        if len(others) > 1 and self._last_sticky in others:
            others.remove(self._last_sticky)
        self._last_sticky = others[int(self._random.uniform(0, len(others))) % len(others)]
        self.sticky = lane = self.lane(self._last_sticky)
        return lane


class RecordIntake:
    """Appends records to drafts. Any thread may call ``append`` and ``append_many``."""

    def __init__(
        self, config: ProducerConfig, memory: Memory, clock: Clock, random: Random
    ) -> None:
        self._config = config
        self._memory = memory
        self._clock = clock
        self._wall_s = clock.wall_s
        self._random = random
        self._record_bytes_max = config.max_request_size
        self._batch_bytes = config.batch_size
        self._topics: dict[str, TopicLanes] = {}
        # The bytes of buffer.memory that were granted to this intake's batches.
        self.granted = 0
        # Empty while a thread appends. Popping from and appending to a list is cheaper than a lock.
        self._turn = [None]
        # The thread that appended last. A call that interrupts its append must not wait for it.
        self._appender = 0
        # Senders of logs pass the same headers with every record: as given, converted, and sized.
        self._last_headers: tuple[object, RecordHeaders, int] = (None, (), 0)

    @property
    def busy(self) -> bool:
        """True while a thread appends."""
        return not self._turn

    def forget(self, topic: str) -> None:
        """Drop the cached queues of a topic that has changed. Any thread may call this."""
        self._topics.pop(topic, None)

    def forget_all(self) -> None:
        """Make later appends begin new drafts. Any thread may call this."""
        self._topics.clear()

    def append(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        partition: int | None = None,
        timestamp_ms: Time | None = None,
        on_delivery: DeliveryCallback | None = None,
    ) -> BatchSlot | None:
        """Append a record, and return its batch and its index in that batch.

        Returns None, and does nothing, if the topic has no queues yet or buffer.memory is
        exhausted. Raises RecordTooLargeError, UnknownPartitionError or InvalidRequestError.
        """
        turn = self._turn
        while True:
            try:
                turn.pop()
                self._appender = threading.get_ident()
                break
            except IndexError:
                intake = self._next_intake()
            if intake is not self:
                return intake.append(
                    topic, value, key, headers, partition, timestamp_ms, on_delivery
                )
        try:
            lanes = self._topics.get(topic) or self._find(topic)
            if lanes is None:
                return None
            if type(value) is bytes and type(key) is bytes:
                size = len(value) + len(key) + RECORD_OVERHEAD_BYTES
            elif key is None and type(value) is bytes:
                size = len(value) + RECORD_OVERHEAD_BYTES
            else:
                value, key, size = sized(value, key)
            if partition is not None:
                lane = lanes.by_number.get(partition) or lanes.lane(partition)
            elif key is None:
                lane = lanes.sticky or lanes.choose_sticky()
            else:
                lane = lanes.by_key.get(key) or self._lane_of_key(lanes, key)
            draft = lane.draft
            free_bytes = draft.free_bytes - size
            wall_s = self._wall_s  # CPython calls a function in a local variable faster.
            now_s = wall_s()
            if (
                free_bytes < 0
                or timestamp_ms is not None
                or headers
                or (now_s >= draft.next_timestamp_s and not draft.take_time(now_s))
            ):
                return self._append_slowly(
                    lanes, lane, size, (value, key, headers, partition, timestamp_ms, on_delivery)
                )
            if draft.callback is not on_delivery:
                draft.set_callback(on_delivery)
            draft.free_bytes = free_bytes
            values = draft.values
            index = len(values)
            values.append(value)
            draft.keys.append(key)
            if draft.closed and index >= draft.end()[0]:
                return self._append_slowly(
                    lanes, lane, size, (value, key, None, partition, None, on_delivery)
                )
            return draft.batch, index
        except _REFUSALS:
            raise
        except BaseException:
            self._memory.renew(self)
            raise
        finally:
            turn.append(None)

    def _next_intake(self) -> "RecordIntake":
        """Return the intake for an append that found this intake busy.

        This is the same intake if the other append finishes soon, and a new one if that append is
        blocked or was interrupted by this call.
        """
        if self._appender != threading.get_ident():
            for _ in range(_TURN_MS):
                if self._turn:
                    return self
                time.sleep(0.001)  # lets the other thread continue
        return self._memory.renew(self)

    def _append_slowly(
        self,
        lanes: TopicLanes,
        lane: PartitionLane,
        size: int,
        record: tuple[Any, Any, HeadersInput, int | None, Time | None, DeliveryCallback | None],
    ) -> BatchSlot | None:
        """Append a record that has headers or a timestamp, or does not fit the granted bytes."""
        value, key, headers, partition, timestamp_ms, on_delivery = record
        overhead = RECORD_OVERHEAD_BYTES
        pairs = None
        if headers:
            given, pairs, pairs_bytes = self._last_headers
            if headers is not given:
                pairs = as_headers(headers)
                pairs_bytes = headers_bytes(pairs)
                if type(headers) is tuple and all(map(_is_immutable, headers)):
                    self._last_headers = headers, pairs, pairs_bytes
            overhead += headers_overhead(pairs)
            size += pairs_bytes
        if size - overhead > self._record_bytes_max:
            raise self._too_large(size - overhead)
        if timestamp_ms is not None:
            timestamp_ms = checked_timestamp(timestamp_ms)
        while True:
            now_s = self._wall_s()
            stamp_ms = int(now_s * 1000) if timestamp_ms is None else timestamp_ms
            while self._is_full(lanes, lane, size, stamp_ms) and partition is None and key is None:
                lane = lanes.sticky or lanes.choose_sticky()
            draft = self._draft_with_space(lane, size)
            if draft is None:
                return None
            draft.set_timestamp(stamp_ms)
            draft.next_timestamp_s = 0.0 if timestamp_ms else (stamp_ms + 1) / 1000
            if draft.callback is not on_delivery:
                draft.set_callback(on_delivery)
            index = len(draft.values)
            if pairs is not None:
                draft.headers[index] = pairs
            draft.free_bytes -= size
            draft.values.append(value)
            draft.keys.append(key)
            if self._counts(lane, draft, index):
                return draft.batch, index

    def append_many(
        self,
        topic: str,
        values: Sequence[bytes | None],
        keys: Sequence[bytes | None] | None,
        partition: int | None,
        start: int,
        add_run: Callable[[Batch, int, Sequence[int]], object],
        details: RecordDetails | None = None,
    ) -> int:
        """Append a call's records, starting at index ``start``, and return how many were appended.

        Not all are appended if the topic has no queues yet or buffer.memory is exhausted. Values
        and keys are bytes or None. ``add_run(batch, index, positions)`` is called for each run of
        records. The records at ``positions`` in the call are stored in ``batch``, starting at
        ``index``.
        """
        turn = self._turn
        while True:
            try:
                turn.pop()
                self._appender = threading.get_ident()
                break
            except IndexError:
                intake = self._next_intake()
            if intake is not self:
                return intake.append_many(topic, values, keys, partition, start, add_run, details)
        try:
            lanes = self._topics.get(topic) or self._find(topic)
            if lanes is None:
                return 0
            if keys is None or partition is not None:
                lane = None if partition is None else lanes.lane(partition)
                return self._append_run(lanes, lane, values, keys, start, add_run, details)
            if details is None:
                return self._append_keyed(lanes, values, keys, start, add_run)
            if (key := keys[0]) and keys.count(key) == len(keys):
                lane = lanes.by_key.get(key) or self._lane_of_key(lanes, key)
                return self._append_run(lanes, lane, values, keys, start, add_run, details)
            return self._append_each(lanes, values, keys, start, add_run, details)
        except _REFUSALS:
            raise
        except BaseException:
            self._memory.renew(self)
            raise
        finally:
            turn.append(None)

    def _append_run(
        self,
        lanes: TopicLanes,
        lane: PartitionLane | None,
        values: Sequence[bytes | None],
        keys: Sequence[bytes | None] | None,
        start: int,
        add_run: Callable[[Batch, int, Sequence[int]], object],
        details: RecordDetails | None,
    ) -> int:
        """Append records to one partition; if ``lane`` is None, to the sticky partition."""
        sizes = _record_sizes(values, keys, details, start)
        timestamps_ms = None
        too_large = None
        if details is not None:
            timestamps_ms = details.timestamps_ms
            count, too_large = self._first_too_large(sizes, details.headers[start:])
            del sizes[count:]
        ends = list(accumulate(sizes))
        done, total = 0, len(ends)
        while done < total:
            target = lane or lanes.sticky or lanes.choose_sticky()
            before = ends[done - 1] if done else 0
            size = sizes[done]
            if details is None and size - RECORD_OVERHEAD_BYTES > self._record_bytes_max:
                raise self._too_large(size - RECORD_OVERHEAD_BYTES)
            now_s = self._wall_s()
            begin = start + done
            # The first record that may be in another batch.
            least = done + 1
            if details is not None:
                after_line = min(total, line_end(details.headers, begin) - start)
                if ends[after_line - 1] - before <= PIECES_BYTES_MAX:
                    least, size = after_line, ends[after_line - 1] - before
            stamp_ms = int(now_s * 1000) if timestamps_ms is None else timestamps_ms[begin]
            if self._is_full(lanes, target, size, stamp_ms):
                continue
            # Timestamps may end a batch early, and it keeps its whole grant until it is sent.
            wanted = ends[-1] - before if timestamps_ms is None else 0
            draft = self._draft_with_space(target, size, wanted)
            if draft is None:
                return done
            upto = max(least, bisect_right(ends, before + draft.free_bytes, done))
            if details is not None:
                upto = line_start(details.headers, start + upto, start + least) - start
            if timestamps_ms is None:
                draft.take_time(now_s)
            else:
                upto = done + draft.take_timestamps(timestamps_ms[begin : start + upto])
            if draft.callback is not None:
                draft.set_callback(None)
            index = len(draft.values)
            end = start + upto
            if details is not None:
                draft.set_headers(details.headers[begin:end])
            draft.free_bytes -= ends[upto - 1] - before
            draft.values.extend(values[begin:end])
            draft.keys.extend([None] * (end - begin) if keys is None else keys[begin:end])
            if self._counts(target, draft, index):
                add_run(draft.batch, index, range(begin, end))
                done = upto
        if too_large is not None:
            raise too_large
        return done

    def _first_too_large(
        self, sizes: list[int], headers: list[RecordHeaders]
    ) -> tuple[int, RecordTooLargeError | None]:
        """Return how many records precede the first that is too large, and that record's error."""
        may_be_too_large = map(gt, sizes, repeat(self._record_bytes_max))
        for index in compress(range(len(sizes)), may_be_too_large):
            size = sizes[index] - RECORD_OVERHEAD_BYTES
            if headers[index]:
                size -= headers_overhead(headers[index])
            if size > self._record_bytes_max:
                return index, self._too_large(size)
        return len(sizes), None

    def _append_each(
        self,
        lanes: TopicLanes,
        values: Sequence[bytes | None],
        keys: Sequence[bytes | None],
        start: int,
        add_run: Callable[[Batch, int, Sequence[int]], object],
        details: RecordDetails,
    ) -> int:
        """Append each record, with its headers and timestamp, to the partition of its key."""
        headers, _, timestamps_ms = details
        runs: dict[Batch, tuple[int, list[int]]] = {}
        end = len(values)
        for position in range(start, end):
            value, key, size = sized(values[position], keys[position])
            if key is None:
                lane = lanes.sticky or lanes.choose_sticky()
            else:
                lane = lanes.by_key.get(key) or self._lane_of_key(lanes, key)
            stamp_ms = None if timestamps_ms is None else timestamps_ms[position]
            record = value, key, headers[position], None, stamp_ms, None
            place = self._append_slowly(lanes, lane, size, record)
            if place is None:
                end = position
                break
            runs.setdefault(place[0], (place[1], []))[1].append(position)
        for batch, (index, positions) in runs.items():
            add_run(batch, index, positions)
        return end - start

    def _append_keyed(
        self,
        lanes: TopicLanes,
        values: Sequence[bytes | None],
        keys: Sequence[bytes | None],
        start: int,
        add_run: Callable[[Batch, int, Sequence[int]], object],
    ) -> int:
        """Append each record to the partition of its key."""
        # The first record of each batch takes the slow path, which sets its timestamp and callback.
        runs: dict[Batch, tuple[int, list[int]]] = {}
        by_key = lanes.by_key
        end = len(values)
        for position in range(start, end):
            value, key = values[position], keys[position]
            if key is None:
                lane = lanes.sticky or lanes.choose_sticky()
            else:
                lane = by_key.get(key) or self._lane_of_key(lanes, key)
            size = RECORD_OVERHEAD_BYTES + (len(value) if value else 0) + (len(key) if key else 0)
            draft = lane.draft
            free_bytes = draft.free_bytes - size
            if free_bytes >= 0 and (run := runs.get(draft.batch)):
                draft.free_bytes = free_bytes
                draft.values.append(value)
                draft.keys.append(key)
                if not draft.closed or run[0] + len(run[1]) < draft.end()[0]:
                    run[1].append(position)
                    continue
            place = self._append_slowly(lanes, lane, size, (value, key, None, None, None, None))
            if place is None:
                end = position
                break
            runs.setdefault(place[0], (place[1], []))[1].append(position)
        for batch, (index, positions) in runs.items():
            add_run(batch, index, positions)
        return end - start

    def _find(self, topic: str) -> TopicLanes | None:
        while (queues := self._memory.queues_of(topic)) is not None:
            lanes = self._topics[topic] = TopicLanes(queues, self._random)
            if self._memory.queues_of(topic) is queues:
                return lanes
            self._topics.pop(topic, None)  # the topic was deleted just now
        return None

    def _lane_of_key(self, lanes: TopicLanes, key: bytes) -> PartitionLane:
        """Choose the partition of a key, and cache it."""
        partition_of = lanes.partitioner
        if partition_of is None:
            partition_of = partitioner_of(self._config.partitioner, lanes.queues.info)
            lanes.partitioner = partition_of
        number = partition_of(key, len(lanes.queues.partitions))
        if number is None:
            return lanes.sticky or lanes.choose_sticky()
        lane = lanes.by_number.get(number) or lanes.lane(number)
        if len(lanes.by_key) >= _CACHED_KEYS_MAX:
            lanes.misses += 1
            if lanes.misses >= _MISSES_MAX:
                lanes.by_key.clear()
                lanes.misses = 0
        elif len(key) <= _CACHED_KEY_BYTES_MAX:
            lanes.by_key[key] = lane
        return lane

    def _too_large(self, size: int) -> RecordTooLargeError:
        return RecordTooLargeError(
            f"a record of {size} bytes exceeds max.request.size={self._record_bytes_max}"
        )

    def _is_full(
        self, lanes: TopicLanes, lane: PartitionLane, size: int, timestamp_ms: int
    ) -> bool:
        """Return True if a record with this size or timestamp no longer fits into the lane's draft.

        The lane then has no draft, and records without a key switch to another partition.
        """
        draft = lane.draft
        if draft is _CLOSED:
            return False
        if draft.closed:
            # Take back any bytes that were granted after the draft was closed and counted.
            self.granted -= draft.granted - draft.end()[1]
        else:
            fits = draft.granted - draft.free_bytes + size <= self._batch_bytes
            if fits and draft.fits_timestamp(timestamp_ms):
                return False
            draft.full = True
            self._memory.draft_full()
        lane.draft = _CLOSED
        if lanes.sticky is lane:
            lanes.sticky = None
        return True

    def _draft_with_space(
        self, lane: PartitionLane, size: int, wanted: int = 0
    ) -> BatchDraft | None:
        """Return a draft with space for ``size`` bytes, and for up to ``wanted`` bytes if possible.

        Returns None if buffer.memory is exhausted.
        """
        draft = lane.draft
        if draft.free_bytes >= size:
            return draft
        if draft.closed:
            queue = lane.queue
            draft = BatchDraft(Batch(queue.topic.name, queue.number, self._clock.monotonic_ms()))
        least = size - draft.free_bytes
        usual = max(_GRANT_BYTES, wanted, draft.granted)  # doubling keeps grants infrequent
        grant = max(least, min(usual, self._batch_bytes - draft.granted))
        free_bytes = self._memory.free_bytes()
        if grant > free_bytes:
            grant = least
            # A record larger than buffer.memory is accepted if nothing else is buffered.
            if grant > free_bytes and free_bytes < self._config.buffer_memory:
                return None
        draft.granted += grant
        draft.free_bytes += grant
        self.granted += grant
        return draft

    def _counts(self, lane: PartitionLane, draft: BatchDraft, index: int) -> bool:
        """Return True if the records from ``index`` on were added before the draft was closed.

        If they are the draft's first records, this also queues its batch.
        """
        if lane.draft is not draft:
            self._memory.add(lane.queue, draft.batch)
            lane.draft = draft
        return not draft.closed or index < draft.end()[0]


def _record_sizes(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None] | None,
    details: RecordDetails | None,
    start: int,
) -> list[int]:
    """Return the bytes that each record from ``start`` on takes in a batch."""
    # Unlike len, length_hint returns zero for None.
    sizes = list(map(add, map(length_hint, values[start:]), repeat(RECORD_OVERHEAD_BYTES)))
    if keys is not None:
        sizes = list(map(add, sizes, map(length_hint, keys[start:])))
    if details is not None:
        sizes = list(map(add, sizes, details.header_sizes[start:]))
    return sizes


def _is_immutable(header: tuple[str, Any]) -> bool:
    return type(header) is tuple and type(header[1]) is bytes
