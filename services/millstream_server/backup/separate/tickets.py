"""Orders concurrent runs on one backup, without locks, timeouts or conditional writes.

A run stores a *ticket* with a new sequence number before it reads the newest point, and removes the
ticket after it has published its own. Garbage is deleted only while no ticket could still become
the newest point. The ticket of a killed run blocks nothing, because the next run has a higher one.

A point that appears during a run is a *rival*, which a clone of the cluster may have written. The
run then begins again. Each run looks for rivals once more after it has published its point, so at
most one of two rivals succeeds.
"""

from random import Random

from millstream_server.archive.backup_objects.garbage import delete_unless_locked
from millstream_server.archive.backup_objects.names import new_stem, sequence_of, tickets_folder
from millstream_server.archive.backup_objects.point import BackupPoint
from millstream_server.archive.backup_objects.points import newest_point, published_names
from millstream_server.archive.store.interface import ObjectStore


async def list_tickets(store: ObjectStore, root: str) -> list[str]:
    """Return the keys of the tickets of all runs. Raises StoreError."""
    listing = store.objects(tickets_folder(root))
    return [listed.key async for listed in listing if sequence_of(listed.key)]


class RunTicket:
    """One run's ticket. The methods raise StoreError."""

    def __init__(self, store: ObjectStore, root: str, random: Random) -> None:
        self._store = store
        self._root = root
        self._random = random
        self._folder = tickets_folder(root)
        self._key = ""
        #: The names of the points that were published before this run, oldest first.
        self.earlier_names: list[str] = []
        #: The sequence number of this run's point.
        self.sequence = 0

    async def take(self, above: int = 0) -> BackupPoint | None:
        """Store the ticket with a number ``above`` the given one, and return the point that this
        run continues."""
        while True:
            names = await published_names(self._store, self._root)
            tickets = await list_tickets(self._store, self._root)
            self.sequence = 1 + max([above, *map(sequence_of, [*names, *tickets])])
            self._key = f"{self._folder}/{new_stem(self.sequence, self._random)}.ticket"
            await self._store.put(self._key, b"\n")
            self.earlier_names = await published_names(self._store, self._root)
            previous = await newest_point(self._store, self._root)
            if previous is None or previous.sequence < self.sequence:
                return previous
            await self.withdraw()

    async def has_rival(self, own_name: str = "") -> bool:
        """Return True if another run has published a point. It may have deleted this run's
        objects."""
        names = await published_names(self._store, self._root)
        return not {*self.earlier_names, own_name}.issuperset(names)

    async def withdraw(self) -> None:
        """Remove the ticket. A locked one stays, like that of a killed run."""
        await delete_unless_locked(self._store, [self._key])

    async def release(self) -> BackupPoint | None:
        """Remove the ticket, and return the newest point if all others may be deleted."""
        await self.withdraw()
        newest = await newest_point(self._store, self._root)
        listed = await list_tickets(self._store, self._root)
        tickets = [key for key in listed if key != self._key]
        if newest is None or any(sequence_of(key) >= newest.sequence for key in tickets):
            return None
        await delete_unless_locked(self._store, tickets)
        # Another run may have exchanged its ticket for a point just before the listing.
        return newest if newest == await newest_point(self._store, self._root) else None
