"""Tracks since when partitions are being handed over. No I/O; times are monotonic milliseconds."""

from collections.abc import Iterator

from millstream_metadata.delta import Delta
from millstream_metadata.image import PartitionState


class PendingHandovers:
    """The handovers in a node's image: those of one leader, or by default all."""

    def __init__(self, leader_id: int | None = None) -> None:
        self._leader_id = leader_id
        # By topic id and partition: the newest state, and when the handover was first seen.
        self._pending: dict[tuple[bytes, int], tuple[PartitionState, int]] = {}

    def __bool__(self) -> bool:
        return bool(self._pending)

    def update(self, delta: Delta, now_ms: int) -> None:
        """Apply a change of the image."""
        for topic in delta.removed_topics:
            for removed in topic.partitions:
                self._pending.pop((topic.topic_id, removed.number), None)
        for key in delta.changed_partitions:
            state = delta.image.partition(*key)
            if state and state.handover and self._leader_id in (None, state.leader_id):
                before, since_ms = self._pending.get(key, (state, now_ms))
                is_same = before.leader_id == state.leader_id
                self._pending[key] = (state, since_ms if is_same else now_ms)
            else:
                self._pending.pop(key, None)

    def restart(self, now_ms: int) -> None:
        """Count the duration of every handover from now."""
        self._pending = {key: (state, now_ms) for key, (state, _) in self._pending.items()}

    def durations(self, now_ms: int) -> Iterator[tuple[bytes, PartitionState, int]]:
        """Yield the topic id, the state and the duration so far of each handover."""
        for key in sorted(self._pending):
            state, since_ms = self._pending[key]
            yield key[0], state, now_ms - since_ms
