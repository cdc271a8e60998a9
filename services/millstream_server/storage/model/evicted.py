"""The part of a log that only the archive stores."""

from collections.abc import Sequence

from msgspec import Struct

from millstream_server.storage.model.epochs import EpochHistory, EpochStart
from millstream_server.storage.model.periods import Periods, union


class EvictedTimes(Struct, frozen=True):
    """Lets searches skip evicted records without the archive, even if some are from the future."""

    periods_ms: Periods
    last_append_ms: int

    @classmethod
    def of(cls, parts: Sequence["EvictedTimes"]) -> "EvictedTimes":
        """Return the times of several parts together."""
        periods_ms = union([part.periods_ms for part in parts])
        return cls(periods_ms, max(part.last_append_ms for part in parts))


class EvictedPart(Struct, frozen=True):
    """Describes the records from the log start offset to the local log start offset."""

    start_offset: int
    end_offset: int
    epochs: tuple[EpochStart, ...]
    # An upper bound for their timestamps, or None if it is unknown.
    newest_ms: int | None
    # Only the replica that has evicted the records knows them, and release 0.6.0 did not.
    times: EvictedTimes | None = None

    @classmethod
    def of(
        cls, history: EpochHistory, start_offset: int, end_offset: int, newest_ms: int | None
    ) -> "EvictedPart":
        """Describe the records below ``end_offset`` of a log that has this epoch history."""
        epochs = tuple(entry for entry in history.entries if entry.start_offset < end_offset)
        return cls(start_offset, end_offset, epochs, newest_ms)
