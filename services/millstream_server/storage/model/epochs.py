"""The leader epochs of a log, with their start offsets (KIP-101).

Each entry is an (epoch, start offset) pair, and both values are strictly ascending. While the
latest epoch has no records, its start offset equals the log end offset.
"""

import json
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import NamedTuple


class EpochStart(NamedTuple):
    """An epoch and the offset of its first record."""

    epoch: int
    start_offset: int


class EpochEnd(NamedTuple):
    """An epoch and the offset after its last record."""

    epoch: int
    end_offset: int


class EpochHistory:
    """The leader epochs of one log, ascending."""

    def __init__(self, entries: Iterable[EpochStart] = ()) -> None:
        self._entries: tuple[EpochStart, ...] = ()
        #: The latest epoch, or None if the log has never had a leader.
        self.latest: int | None = None
        for epoch, start_offset in entries:
            self.assign(epoch, start_offset)

    @property
    def entries(self) -> tuple[EpochStart, ...]:
        """All entries, ascending."""
        return self._entries

    def assign(self, epoch: int, start_offset: int) -> bool:
        """Begin an epoch at an offset. Returns False if it is already the latest epoch.

        Older epochs that start at or above this offset have no records, and are dropped. Raises
        ValueError if a later epoch is known.
        """
        if self._entries:
            last = self._entries[-1]
            if epoch == last.epoch:
                return False
            if epoch < last.epoch:
                raise ValueError(f"leader epoch {epoch} is older than the latest, {last.epoch}")
        kept = tuple(entry for entry in self._entries if entry.start_offset < start_offset)
        self._keep((*kept, EpochStart(epoch, start_offset)))
        return True

    def epoch_of(self, offset: int) -> int | None:
        """Return the epoch in which an offset was written, or None if that is no longer known."""
        for epoch, start_offset in reversed(self._entries):
            if start_offset <= offset:
                return epoch
        return None

    def end_of(self, epoch: int, log_end_offset: int) -> EpochEnd | None:
        """Return the largest epoch that is at most ``epoch``, with its end offset (KIP-279,
        invariant 14). Returns None if all epochs are larger."""
        epochs = [entry.epoch for entry in self._entries]
        index = bisect_right(epochs, epoch) - 1
        if index < 0:
            return None
        following = self._entries[index + 1 : index + 2]
        end = following[0].start_offset if following else log_end_offset
        return EpochEnd(self._entries[index].epoch, end)

    def truncate_end(self, end_offset: int) -> bool:
        """Drop the epochs that begin at or above the new log end offset (KAFKA-10706). Returns True
        if there were any."""
        kept = tuple(entry for entry in self._entries if entry.start_offset < end_offset)
        return self._keep(kept)

    def truncate_start(self, start_offset: int) -> bool:
        """Drop the epochs that end at or below the new log start offset. The epoch that contains
        this offset then starts at it. Returns True if the history changed."""
        starts = [entry.start_offset for entry in self._entries]
        index = bisect_left(starts, start_offset)
        if index == 0:
            return False
        if index == len(starts) or starts[index] > start_offset:
            index -= 1
            first = EpochStart(self._entries[index].epoch, start_offset)
            kept = (first, *self._entries[index + 1 :])
        else:
            kept = self._entries[index:]
        return self._keep(kept)

    def _keep(self, entries: tuple[EpochStart, ...]) -> bool:
        """Replace the entries, and return True if they have changed."""
        changed = entries != self._entries
        self._entries = entries
        self.latest = entries[-1].epoch if entries else None
        return changed

    def copy(self) -> "EpochHistory":
        """Return an independent copy."""
        copied = EpochHistory()
        copied._keep(self._entries)
        return copied

    def dump(self) -> bytes:
        """Encode the history as the payload of a checkpoint."""
        return json.dumps([list(entry) for entry in self._entries]).encode()

    @classmethod
    def load(cls, payload: bytes) -> "EpochHistory":
        """Decode the payload that ``dump`` produced. Raises ValueError."""
        try:
            return cls(EpochStart(int(epoch), int(start)) for epoch, start in json.loads(payload))
        except (TypeError, KeyError) as error:
            raise ValueError(f"not an epoch history: {error}") from None
