"""Detects when a consumer has reached the end offsets that its partitions had at its start."""

from collections.abc import Iterable, Mapping

from millstream_server.cli.records.positions import PartitionId


class EndOfLog:
    """Tracks which partitions have been read up to their end offsets."""

    def __init__(
        self, ends: Mapping[PartitionId, int] | None, starts: Mapping[PartitionId, int]
    ) -> None:
        """``ends`` is None to read forever. A partition that is not in ``starts`` is unfinished
        until its position is known, because only then has a group committed where it starts."""
        self._open: set[PartitionId] | None = None
        self._ends: Mapping[PartitionId, int] = ends or {}
        if ends is not None:
            self._open = {
                partition_id
                for partition_id, end in ends.items()
                if partition_id not in starts or starts[partition_id] < end
            }

    @property
    def unfinished(self) -> frozenset[PartitionId]:
        """The partitions whose end has not been reached."""
        return frozenset(self._open or ())

    def moved_to(self, positions: Mapping[PartitionId, int]) -> None:
        """Update the progress with the offset that is read next in each of these partitions."""
        if self._open:
            self._open -= {
                partition_id
                for partition_id, at in positions.items()
                if partition_id in self._open and at >= self._ends[partition_id]
            }

    def is_reached(self, owned: Iterable[PartitionId] | None = None) -> bool:
        """Return True if every partition has reached its end offset.

        For a group member, ``owned`` is its assignment, and only those partitions count. A member
        with an empty assignment keeps waiting.
        """
        if self._open is None:
            return False
        if owned is None:
            return not self._open
        mine = set(owned)
        return not self._open or (bool(mine) and not mine & self._open)
