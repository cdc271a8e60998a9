"""The settings of the shard runtime, and the description of one kind of shard."""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import fields

from millstream_metadata.image import Image, ShardLease
from millstream_server.coordinator.shards.state_machine import RecordCodec


class ShardConfig(Struct, frozen=True):
    """Limits and timeouts for writing and replaying the log of a shard."""

    # New requests are rejected while this many bytes of a shard's records are not yet stored.
    pending_bytes_max: int = 16 * 1024 * 1024
    # A batch is sent when it reaches this size, unless that would split the records of one change.
    batch_bytes_max: int = 512 * 1024
    # A change that is larger than this is split anyway, because the log would reject its batch.
    change_bytes_max: int = 4 * 1024 * 1024
    # The maximum number of batches in flight per shard. The log detects duplicates of only the last
    # five batches (invariant 21, duplicate detection).
    writes_in_flight_max: int = 5
    # How long the partition's leader may take to respond to a write before the write is retried.
    write_timeout_ms: int = 10_000
    # The initial and the maximum backoff before the log is tried again. The backoff doubles.
    log_retry_ms: int = 50
    log_retry_ms_max: int = 1_000
    # The maximum number of bytes in flight during the replay of a shard.
    replay_credit_bytes: int = 8 * 1024 * 1024
    # How long a coordinator that is stopping waits for writes in flight.
    stop_timeout_ms: int = 10_000

    def validate(self) -> None:
        """Raise a ValueError that names the invalid field."""
        for field in fields(self):
            if (value := getattr(self, field.name)) < 1:
                raise ValueError(f"{field.name} is {value}, but must be at least 1")
        if self.writes_in_flight_max > 5:
            raise ValueError(
                "writes_in_flight_max is above 5, the most that the log can deduplicate"
            )
        if self.log_retry_ms > self.log_retry_ms_max:
            raise ValueError("log_retry_ms exceeds log_retry_ms_max")


class ShardEvents(Struct, frozen=True):
    """The ``event`` names of the runtime's log lines, which tell the kinds of shards apart."""

    loaded: str
    handed_over: str
    # The log could not be read or rejected a write, so the shard is loaded again.
    unavailable: str
    # The state machine or the replay raised an exception, so the shard is loaded again.
    failed: str
    replay_retried: str
    write_retried: str
    stopped_early: str


class ShardKind(Struct, frozen=True):
    """Describes the shards of one state machine. Each shard is stored in a partition of
    ``topic``."""

    topic: str
    # Returns the leases of these shards, indexed by partition number.
    leases: Callable[[Image], Sequence[ShardLease]]
    codec: RecordCodec[Any]
    events: ShardEvents
