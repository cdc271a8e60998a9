"""The part of a log that only the archive stores."""

from msgspec import Struct

from millstream_server.storage.model.epochs import EpochHistory, EpochStart


class EvictedPart(Struct, frozen=True):
    """Describes the records from the log start offset to the local log start offset."""

    start_offset: int
    end_offset: int
    epochs: tuple[EpochStart, ...]
    # An upper bound for their timestamps, or None if it is unknown.
    newest_ms: int | None

    @classmethod
    def of(
        cls, history: EpochHistory, start_offset: int, end_offset: int, newest_ms: int | None
    ) -> "EvictedPart":
        """Describe the records below ``end_offset`` of a log that has this epoch history."""
        epochs = tuple(entry for entry in history.entries if entry.start_offset < end_offset)
        return cls(start_offset, end_offset, epochs, newest_ms)
