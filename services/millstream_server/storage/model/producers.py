"""The state of idempotent producers in a log, and the decision about their next batch.

The state depends only on the appended batches (invariant 22). Every batch of a producer goes
through ``advance``: on the leader, on followers and during recovery. ``check`` does not change the
state, and decides as follows (invariant 21)::

    exact (first, last) sequence of one of the last five batches  → DUPLICATE_HIT with its offset
    follows the last batch, modulo 2^31                           → APPEND
    below the last five batches                                   → DUPLICATE, a success
    unknown producer: sequence 0 → APPEND, other                  → UNKNOWN_PRODUCER
    lower epoch                                                   → INVALID_EPOCH
    higher epoch: sequence 0 → APPEND, other                      → OUT_OF_ORDER
    anything else                                                 → OUT_OF_ORDER

Sequence numbers wrap at 2^31. "Below" means closer to the oldest of the five batches than to the
newest.

Batches from Kafka producers follow Kafka's rules: an unknown producer may begin at any sequence
number. A batch below the last five may therefore never have been stored, and is OUT_OF_ORDER.

A producer's first transactional batch opens a transaction, and its next marker ends it. While the
transaction is open, a batch without the transactional attribute or with a higher epoch is
TRANSACTION_OPEN. A marker has no sequence number. If it has a higher epoch, the producer is left
without batches, and its next batch is checked like that of an unknown producer.

A log remembers an idle producer for at least one day (``ProducerState.has_expired``). It then
forgets the producer when its records are deleted, or earlier if many other producers have written
since, as happens when each run of a cron job starts a producer.
"""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from millstream.record import BatchHeader
from millstream.record.batch import ATTRIBUTE_CONTROL, ATTRIBUTE_KAFKA, ATTRIBUTE_TRANSACTIONAL
from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.markers import Marker, read_marker

SEQUENCE_MODULUS = 1 << 31
BATCHES_KEPT = 5
# A log keeps this many of its latest idle producers while it has their records, however old they
# are. They may still retry a batch after a long outage. The number is arbitrary: each takes 45 to
# 173 bytes in a snapshot.
IDLE_PRODUCERS_KEPT = 64
# Forgetting a transactional producer fails its next transaction, so it is kept this many times as
# long while the log has its records. That is a week, as for an idle transactional id by default.
TRANSACTIONAL_EXPIRY_FACTOR = 7


class SequenceDecision(Enum):
    """The outcome of checking a batch's producer epoch and sequence numbers."""

    APPEND = "append"
    DUPLICATE_HIT = "duplicate hit"
    DUPLICATE = "duplicate"
    UNKNOWN_PRODUCER = "unknown producer"
    OUT_OF_ORDER = "out of order"
    INVALID_EPOCH = "invalid epoch"
    TRANSACTION_OPEN = "transaction open"


class SequenceVerdict(NamedTuple):
    """The decision about a batch. For a DUPLICATE_HIT, the offsets and the timestamp are those of
    the original append. For every other decision they are None."""

    decision: SequenceDecision
    base_offset: int | None = None
    last_offset: int | None = None
    append_timestamp_ms: int | None = None


class AppendedBatch(Struct, frozen=True, gc=False):
    """One of a producer's most recent batches."""

    first_sequence: int
    last_sequence: int
    base_offset: int
    last_offset: int
    append_timestamp_ms: int


class TransactionStart(NamedTuple):
    """The offset and the append time of a transaction's first record in a log."""

    start_offset: int
    start_timestamp_ms: int


class LastMarker(Struct, frozen=True, gc=False):
    """A producer's most recent marker."""

    # All transactions of the producer up to this number have ended.
    number: int
    offset: int
    append_timestamp_ms: int
    # The transaction that the marker ended. None if it had no records in this log.
    ended: TransactionStart | None = None


class ProducerState(Struct, frozen=True, gc=False):
    """A producer's epoch, and its most recent batches in that epoch, oldest first. Only a
    transactional producer can be without batches."""

    epoch: int
    batches: tuple[AppendedBatch, ...]
    open: TransactionStart | None = None
    marker: LastMarker | None = None

    @property
    def last_offset(self) -> int:
        """The offset of the producer's last record or marker."""
        offset = self.batches[-1].last_offset if self.batches else 0
        return offset if self.marker is None else max(offset, self.marker.offset)

    @property
    def last_append_ms(self) -> int:
        """The append time of the producer's last batch or marker."""
        time_ms = self.batches[-1].append_timestamp_ms if self.batches else 0
        return time_ms if self.marker is None else max(time_ms, self.marker.append_timestamp_ms)

    @property
    def ended_number(self) -> int:
        """The number of the producer's last transaction that has a marker, or 0."""
        return 0 if self.marker is None else self.marker.number

    def has_expired(self, now: Timeline, expiry_ms: int) -> bool:
        """Return True if the producer has no open transaction, and has appended nothing for more
        than ``expiry_ms``."""
        return self.open is None and now.age_ms(self.last_append_ms) > expiry_ms

    def has_outlived(self, marker: Marker) -> bool:
        """Return True if a marker is a duplicate or is late, and must not be appended."""
        is_older = self.open is not None and marker.producer_epoch < self.epoch
        return is_older or marker.number <= self.ended_number

    def before(self, offset: int) -> "ProducerState | None":
        """Return the state as of an offset, as far as this state reaches back.

        If the last marker is not below the offset, the one before it is unknown. All earlier
        transactions have ended, however, so the result has a marker with the previous number.
        """
        batches = tuple(batch for batch in self.batches if batch.last_offset < offset)
        start, marker = self.open, self.marker
        if marker is not None and marker.offset >= offset:
            start, number = marker.ended, marker.number - 1
            has_earlier = number > 0 and offset > 0
            time_ms = marker.append_timestamp_ms
            marker = LastMarker(number, offset - 1, time_ms) if has_earlier else None
        if start is not None and start.start_offset >= offset:
            start = None
        if batches or start is not None or marker is not None:
            return ProducerState(self.epoch, batches, start, marker)
        return None


APPEND = SequenceVerdict(SequenceDecision.APPEND)
_DUPLICATE = SequenceVerdict(SequenceDecision.DUPLICATE)
_UNKNOWN_PRODUCER = SequenceVerdict(SequenceDecision.UNKNOWN_PRODUCER)
_OUT_OF_ORDER = SequenceVerdict(SequenceDecision.OUT_OF_ORDER)
_INVALID_EPOCH = SequenceVerdict(SequenceDecision.INVALID_EPOCH)
_TRANSACTION_OPEN = SequenceVerdict(SequenceDecision.TRANSACTION_OPEN)


def decide(
    state: ProducerState | None, header: BatchHeader, *, expired: bool = False
) -> SequenceVerdict:
    """Check a batch against its producer's state. If ``expired`` is set, only the state's epoch is
    used. A producer with an open transaction never expires."""
    if state is not None and state.open is not None:
        expired = False
        if header.producer_epoch > state.epoch:
            return _TRANSACTION_OPEN
        if header.producer_epoch == state.epoch and not header.attributes & ATTRIBUTE_TRANSACTIONAL:
            return _TRANSACTION_OPEN
    if not header.attributes & ATTRIBUTE_KAFKA:
        # A retry must not count as new, because it would open a transaction without a join.
        expired = expired and not header.attributes & ATTRIBUTE_TRANSACTIONAL
        return _by_sequence(state, header, expired)
    verdict = _by_sequence(state, header, False)
    if verdict is not APPEND and verdict in (_UNKNOWN_PRODUCER, _DUPLICATE, _OUT_OF_ORDER):
        return APPEND if state is None or expired or not state.batches else _OUT_OF_ORDER
    return verdict


def _by_sequence(
    state: ProducerState | None, header: BatchHeader, expired: bool
) -> SequenceVerdict:
    sequence = header.base_sequence
    if state is not None and header.producer_epoch < state.epoch:
        return _INVALID_EPOCH
    if state is None or ((expired or not state.batches) and header.producer_epoch == state.epoch):
        return APPEND if sequence == 0 else _UNKNOWN_PRODUCER
    if header.producer_epoch > state.epoch:
        return APPEND if sequence == 0 else _OUT_OF_ORDER
    if sequence == (state.batches[-1].last_sequence + 1) % SEQUENCE_MODULUS:
        return APPEND
    last = header.last_sequence
    for batch in state.batches:
        if batch.first_sequence == sequence and batch.last_sequence == last:
            return SequenceVerdict(
                SequenceDecision.DUPLICATE_HIT,
                batch.base_offset,
                batch.last_offset,
                batch.append_timestamp_ms,
            )
    # Sequence numbers wrap, so the shorter distance decides whether the batch is before or after
    # the known batches.
    behind = (state.batches[0].first_sequence - last) % SEQUENCE_MODULUS
    ahead = (sequence - state.batches[-1].last_sequence) % SEQUENCE_MODULUS
    # A batch that overlaps the known batches is not before them.
    ahead = min(ahead, SEQUENCE_MODULUS // 2)
    complete = len(state.batches) < BATCHES_KEPT and state.batches[0].first_sequence == 0
    # If all of the producer's batches are known, no batch can be before the first.
    if 0 < behind < ahead and not complete:
        return _DUPLICATE
    return _OUT_OF_ORDER


def _after_marker(
    state: ProducerState | None, marker: Marker, offset: int, append_timestamp_ms: int
) -> ProducerState:
    state = state or ProducerState(marker.producer_epoch, ())
    number = max(marker.number, state.ended_number)
    last = LastMarker(number, offset, append_timestamp_ms, state.open)
    if marker.producer_epoch > state.epoch:
        return ProducerState(marker.producer_epoch, (), None, last)
    return ProducerState(state.epoch, state.batches, None, last)


class ProducerTable:
    """The producers of one log, by id. States are immutable, so copies are cheap."""

    def __init__(self, states: Mapping[int, ProducerState] | None = None) -> None:
        self._states = dict(states or {})
        #: Returns the state of a producer, or None if it is unknown.
        self.get: Callable[[int], ProducerState | None] = self._states.get
        #: Replaces the state of a producer.
        self.put: Callable[[int, ProducerState], None] = self._states.__setitem__

    def __len__(self) -> int:
        return len(self._states)

    def __iter__(self) -> Iterator[tuple[int, ProducerState]]:
        return iter(sorted(self._states.items()))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ProducerTable) and self._states == other._states

    __hash__ = None  # type: ignore[assignment]

    def check(self, header: BatchHeader, *, expired: bool = False) -> SequenceVerdict:
        """Check one batch. The result is always APPEND for a non-idempotent producer (id 0)."""
        if header.producer_id == 0:
            return APPEND
        return decide(self._states.get(header.producer_id), header, expired=expired)

    def check_all(
        self, headers: Sequence[BatchHeader], expired: Container[int] = ()
    ) -> list[SequenceVerdict]:
        """Check batches as if they were appended in order, without changing the state."""
        if len(headers) == 1:
            return [self.check(headers[0], expired=headers[0].producer_id in expired)]
        ids = {header.producer_id for header in headers} & self._states.keys()
        ahead = ProducerTable({producer_id: self._states[producer_id] for producer_id in ids})
        stale = {producer_id for producer_id in ids if producer_id in expired}
        verdicts = []
        for header in headers:
            verdicts.append(ahead.check(header, expired=header.producer_id in stale))
            if verdicts[-1] is APPEND and header.producer_id:
                ahead.advance(header, 0, 0)
                stale.discard(header.producer_id)
        return verdicts

    def recheck_trimmed(
        self, header: BatchHeader, verdict: SequenceVerdict, start_offset: int
    ) -> SequenceVerdict:
        """Correct the verdict for the retry of a batch that a trim has divided. A replica that has
        replayed such a batch remembers its retained part, which begins at or below the log start
        offset."""
        state = self._states.get(header.producer_id)
        if verdict is not _OUT_OF_ORDER or state is None or state.epoch != header.producer_epoch:
            return verdict
        for batch in state.batches:
            base_offset = batch.last_offset - header.last_offset_delta
            is_retained_part = 0 <= base_offset < batch.base_offset <= start_offset
            if is_retained_part and batch.last_sequence == header.last_sequence:
                offsets = base_offset, batch.last_offset
                return SequenceVerdict(
                    SequenceDecision.DUPLICATE_HIT, *offsets, batch.append_timestamp_ms
                )
        return verdict

    def advance(
        self, header: BatchHeader, base_offset: int, append_timestamp_ms: int
    ) -> ProducerState:
        """Record that a producer's batch or marker was appended at ``base_offset``, and return
        the producer's new state.

        If the batch's sequence number does not follow the last batch, the earlier batches are
        dropped, because the state must match the log.
        """
        epoch, state = header.producer_epoch, self._states.get(header.producer_id)
        start, marker = (None, None) if state is None else (state.open, state.marker)
        if header.attributes & ATTRIBUTE_TRANSACTIONAL:
            if header.attributes & ATTRIBUTE_CONTROL:
                state = _after_marker(state, read_marker(header), base_offset, append_timestamp_ms)
                self._states[header.producer_id] = state
                return state
            start = start or TransactionStart(base_offset, append_timestamp_ms)
        # The modulus clears the flag bit of ``timestamp_types.py``.
        first, delta = header.base_sequence % SEQUENCE_MODULUS, header.last_offset_delta
        last = (first + delta) % SEQUENCE_MODULUS
        batch = AppendedBatch(first, last, base_offset, base_offset + delta, append_timestamp_ms)
        if (
            state is not None
            and state.epoch == epoch
            and state.batches
            and first == (state.batches[-1].last_sequence + 1) % SEQUENCE_MODULUS
        ):
            batches = (*state.batches[1 - BATCHES_KEPT :], batch)
        else:
            batches = (batch,)
        state = self._states[header.producer_id] = ProducerState(epoch, batches, start, marker)
        return state

    def apply(self, header: BatchHeader) -> None:
        """Update the state for a stored batch, whose header contains its offsets and append
        time."""
        if header.producer_id:
            self.advance(header, header.base_offset, header.append_timestamp_ms)

    def before(self, offset: int) -> "ProducerTable":
        """Return the producer state as of an offset, as far as the remembered batches reach
        back."""
        states = (
            (producer_id, state.before(offset)) for producer_id, state in self._states.items()
        )
        return ProducerTable(
            {producer_id: state for producer_id, state in states if state is not None}
        )

    def newest(self, count: int) -> "ProducerTable":
        """Return the ``count`` producers that appended most recently, and all producers with an
        open transaction."""
        if len(self._states) <= count:
            return self
        found = sorted(self._states.items(), key=lambda item: item[1].last_append_ms)
        with_open = [item for item in found[:-count] if item[1].open is not None]
        return ProducerTable(dict(with_open + found[-count:]))

    def transactional(self) -> list[ProducerState]:
        """Return the states that have an open transaction or a marker."""
        return [state for state in self._states.values() if state.open or state.marker is not None]

    def owner_of(self, start: TransactionStart) -> int:
        """Return the producer whose open or last transaction begins here, or 0."""
        for producer_id, state in self._states.items():
            if state.open == start or (state.marker is not None and state.marker.ended == start):
                return producer_id
        return 0

    def has_marker_from(self, offset: int) -> bool:
        """Return True if any producer has a marker at or above an offset."""
        return any(
            state.marker and state.marker.offset >= offset for state in self._states.values()
        )

    def forget_ended(self, end_offset: int, *, also_open: bool) -> bool:
        """Forget the start of the transactions whose marker is below an offset, and optionally of
        the open ones. Returns True if anything changed."""
        changed = False
        for producer_id, state in self._states.items():
            start, marker = None if also_open else state.open, state.marker
            if marker is not None and marker.offset < end_offset:
                marker = replace(marker, ended=None)
            if (start, marker) != (state.open, state.marker):
                self._states[producer_id] = replace(state, open=start, marker=marker)
                changed = True
        return changed

    def forget_below(self, start_offset: int, silence_ms: int, now: Timeline) -> list[int]:
        """Remove inactive producers whose records were all deleted, and return their ids.

        A producer is inactive if its last append is more than ``silence_ms`` older than the latest
        append of any producer. A producer that was active more recently may still retry deleted
        records (KIP-360). Replicas may call this at different times. That is safe, because every
        leader treats an inactive producer as unknown anyway. A producer with an open transaction is
        never removed.
        """
        # The age of the latest append does not count as silence.
        ages_ms = (now.age_ms(state.last_append_ms) for state in self._states.values())
        expiry_ms = silence_ms + min(ages_ms, default=0)
        gone = [
            producer_id
            for producer_id, state in self._states.items()
            if state.last_offset < start_offset and state.has_expired(now, expiry_ms)
        ]
        for producer_id in gone:
            del self._states[producer_id]
        return gone

    def expired(
        self, now: Timeline, expiry_ms: int, stable_offset: int
    ) -> dict[int, ProducerState]:
        """Return the producers that a log may forget although it still has their records.

        The latest producers with and without markers are kept separately, so that
        ``has_marker_from`` still finds the last marker.
        """
        idle = [
            (producer_id, state)
            for producer_id, state in self._states.items()
            if state.open is None and state.last_offset < stable_offset
        ]
        idle.sort(key=lambda item: item[1].last_offset)
        plain = [(producer_id, state) for producer_id, state in idle if state.marker is None]
        marked = [(producer_id, state) for producer_id, state in idle if state.marker is not None]
        kinds = ((plain, expiry_ms), (marked, expiry_ms * TRANSACTIONAL_EXPIRY_FACTOR))
        return {
            producer_id: state
            for producers, limit_ms in kinds
            for producer_id, state in producers[:-IDLE_PRODUCERS_KEPT]
            if state.has_expired(now, limit_ms)
        }

    def forget(self, expired: Mapping[int, ProducerState]) -> None:
        """Remove the producers that ``expired`` has returned, unless they have appended since."""
        for producer_id, state in expired.items():
            if self._states.get(producer_id) == state:
                del self._states[producer_id]

    def copy(self) -> "ProducerTable":
        """Return an independent copy."""
        return ProducerTable(self._states)
