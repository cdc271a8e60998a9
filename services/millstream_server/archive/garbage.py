"""Decides which objects of a partition may be deleted, without I/O.

An object is deleted only on evidence that no manifest will refer to it again, after a grace period
for the readers of older manifests, and unless it is pinned.

For example, let the committed head have the sequence number 7, and the leader epoch be 3. An object
that the manifest lacks is abandoned if it was written for head 7 or an earlier one, or for head 8
in epoch 2. One for head 8 in epoch 3 may be an upload in progress.
"""

from collections.abc import Hashable, Iterable, Set

from millstream_server.archive.manifests.names import BACKUP, ObjectStem


def is_abandoned(name: str, referenced: Set[str], sequence: int, leader_epoch: int) -> bool:
    """Return True if an object is unused, and can no longer be committed.

    ``referenced`` and ``sequence`` describe the committed manifest, as the leader of
    ``leader_epoch`` knows it. An object can enter a manifest only with the sequence number and in
    the leader epoch of its name.
    """
    stem = ObjectStem.parse(name)
    if stem is None or "/" in name or BACKUP in name or name in referenced:
        return False
    if stem.sequence == sequence + 1:
        return stem.leader_epoch < leader_epoch
    return stem.sequence <= sequence


def deletable(garbage: Iterable[str], pinned: Set[str]) -> list[str]:
    """Return the names that may be deleted, of those whose grace period is over."""
    return [name for name in garbage if name not in pinned]


class GracePeriods[K: Hashable]:
    """Counts from when this process first saw each piece of garbage. Times are monotonic, so a
    wrong clock cannot shorten a grace period, and a restart begins it again."""

    def __init__(self, delay_ms: int) -> None:
        self._delay_ms = delay_ms
        self._due_ms: dict[K, int] = {}

    def observe(self, garbage: Iterable[K], now_ms: int) -> None:
        """Record all current garbage, and forget any other."""
        self._due_ms = {key: self._due_ms.get(key, now_ms + self._delay_ms) for key in garbage}

    def due(self, now_ms: int) -> list[K]:
        """Return the garbage whose grace period is over."""
        return [key for key, due_ms in self._due_ms.items() if due_ms <= now_ms]

    def remove(self, deleted: Iterable[K]) -> None:
        """Forget garbage that no longer exists."""
        for key in deleted:
            self._due_ms.pop(key, None)
