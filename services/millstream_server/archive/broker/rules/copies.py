"""Distinguishes the presences of a running copy of the cluster from stale ones, without I/O.

Every broker process keeps rewriting an object of its own in the archive, its *presence*. Suppose
that an operator starts a second cluster from a snapshot of the disks. Each cluster then finds
presences that none of its brokers writes. One that keeps changing proves a running copy, whose
objects must not be deleted. One that stays unchanged for a grace period was left by a process that
has exited.
"""

from collections.abc import Mapping, Set

from msgspec import Struct


class Presence(Struct, frozen=True):
    """The content of the object that a broker's process keeps rewriting."""

    sequence: int = 0
    # The writer's grace period, which also binds a copy that is configured with a shorter one.
    grace_ms: int = 0
    address: str = "an unknown address"


class _WatchedPresence(Struct):
    presence: Presence
    changed_ms: int
    is_suspect: bool
    is_registered: bool
    is_copy: bool = False


class ClusterCopyDetector:
    """Follows the presences that belong to no live broker of this cluster.

    Its time advances only with observations, because no copy can show itself during an outage.
    """

    def __init__(self, grace_ms: int) -> None:
        self._grace_ms = grace_ms
        self._now_ms = 0
        self._watched: dict[str, _WatchedPresence] = {}
        # The processes that were seen live in this cluster. Their presences are harmless unless
        # they change, so a broker that keeps crashing does not suspend the others' deletions.
        self.members: set[str] = set()
        # Increases whenever a copy may have changed the archive.
        self.sightings = 0

    def observe(self, found: Mapping[str, Presence], registered: Set[str], elapsed_ms: int) -> None:
        """Record the presences by name. A ``registered`` one may be that of a fenced broker of
        this cluster, so its changes suspend deletions but prove no copy."""
        self._now_ms += elapsed_ms
        before = self._watched
        self._watched = {}
        self.sightings += any(before[name].is_suspect for name in before.keys() - found.keys())
        for name, presence in found.items():
            old = before.get(name)
            watched = old
            if watched is None or watched.presence != presence:
                is_suspect = old is not None or name not in self.members
                watched = _WatchedPresence(presence, self._now_ms, is_suspect, name in registered)
                watched.is_copy = not (old is None or old.is_registered or watched.is_registered)
                self.sightings += is_suspect
            self._watched[name] = watched

    def _is_stale(self, watched: _WatchedPresence) -> bool:
        return self._now_ms - watched.changed_ms >= max(self._grace_ms, watched.presence.grace_ms)

    @property
    def stale(self) -> list[str]:
        """The presences that have not changed for a grace period."""
        return [name for name, watched in self._watched.items() if self._is_stale(watched)]

    @property
    def running(self) -> str:
        """The address of a broker that ran in a copy within the grace period, or ``""``."""
        copies = (
            watched
            for watched in self._watched.values()
            if watched.is_copy and not self._is_stale(watched)
        )
        return min((watched.presence.address for watched in copies), default="")

    def are_quiet_for(self, duration_ms: int) -> bool:
        """Return True if no presence that may belong to a copy has appeared or changed lately."""
        suspects = (watched for watched in self._watched.values() if watched.is_suspect)
        return all(
            self._is_stale(watched) or self._now_ms - watched.changed_ms >= duration_ms
            for watched in suspects
        )

    def allow_deletion(self, *, at_once: bool = False) -> bool:
        """Return True if a whole grace period has shown no running copy, or with ``at_once``, if
        none is known."""
        if at_once:
            return not self.running
        suspects = (watched for watched in self._watched.values() if watched.is_suspect)
        return self._now_ms >= self._grace_ms and all(map(self._is_stale, suspects))
