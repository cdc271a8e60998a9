"""The interface between the shard runtime and the state machine that it runs.

A state machine is pure. The runtime passes in requests and the time, and stores the records of each
result before it sends the reply.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Protocol

from msgspec import Struct

from millstream_metadata.clock.timeline import Timeline

# A key and a value. A value of None is a tombstone.
EncodedRecord = tuple[bytes, bytes | None]


class Moment(Struct, frozen=True):
    """The current time on both clocks: the monotonic clock for timers, and the wall clock for
    timestamps that are stored (invariant 36, clocks)."""

    monotonic_ms: int
    timeline: Timeline

    @property
    def wall_ms(self) -> int:
        """The wall-clock time."""
        return self.timeline.wall_ms


class ShardResult[T, Record](Struct, frozen=True):
    """The result of a handler or a timer, which has already applied ``records`` to its state."""

    reply: T
    records: Sequence[Record] = ()
    # True if the records may be stored in several batches.
    divisible: bool = False
    # If this is set and there are no records, the reply waits only for earlier records with the
    # same scope (see ``RecordCodec.scope_of``). Otherwise it waits for all earlier records.
    scope: str = ""
    # (ticket, reply or ServiceError) for requests that wait in ``ShardRuntime.hold``.
    answers: Sequence[tuple[int, object]] = ()


class StateMachine[Record](Protocol):
    """The state of one shard. The runtime creates a new instance for every replay of the log."""

    def apply(self, record: Record) -> None:
        """Apply a stored record during the replay."""

    def loaded(self, now: Moment) -> ShardResult[None, Any]:
        """Start serving. The runtime calls this once, after the replay and before any handler."""

    def next_timer_ms(self) -> int | None:
        """Return the monotonic time at which the next timer is due, or None if there is none."""

    def fire(self, now: Moment) -> Iterator[ShardResult[None, Any]]:
        """Run the timers that are due, and yield their results."""


# Handles one request. To reject it, a handler raises ServiceError before it changes the state. It
# must not use the reasons NOT_COORDINATOR and COORDINATOR_LOADING, because callers retry after
# them. Any other exception makes the runtime discard the state and load the shard again.
type Handler[Machine: StateMachine[Any], T] = Callable[[Machine, Moment], ShardResult[T, Any]]


class UnknownRecordError(ValueError):
    """The bytes are not a record that this version knows."""


class RecordCodec[Record](Struct, frozen=True):
    """Converts the records of a state machine to and from the records of a log."""

    encode: Callable[[Record], EncodedRecord]
    # Takes a key and a value. Raises UnknownRecordError.
    decode: Callable[[bytes | None, bytes | None], Record]
    # Returns the scope whose replies must wait for this record, or "" for none.
    scope_of: Callable[[Record], str] = lambda _: ""
