"""Carries evidence of missing or corrupt objects to the partitions' repairs."""

import asyncio
from collections.abc import Iterable, Set

from msgspec import Struct

from millstream_server.archive.manifests.format import ArchivedSegment, StoredDocument
from millstream_server.storage.model.log_key import LogKey


class RepairOffer(StoredDocument, frozen=True, kw_only=True):
    """A follower's replacement for an entry of the manifest. Its objects are in the partition's
    folder, where a sweep deletes them like any other uncommitted upload."""

    # The name of the entry's Parquet file.
    replaces: str
    segment: ArchivedSegment


class Suspicion(Struct):
    """The objects of a partition that its leader must check."""

    names: set[str]
    offer: RepairOffer | None = None


class SuspectedObjects:
    """The suspicions about the partitions that this broker leads."""

    def __init__(self) -> None:
        self._by_key: dict[LogKey, Suspicion] = {}
        #: Set after a repair has replaced objects that the continuous backup refers to.
        self.backup_is_outdated = asyncio.Event()
        #: The objects of the continuous backup that its driver checks after each round.
        self.backup_keys: set[str] = set()

    def __contains__(self, key: LogKey) -> bool:
        return key in self._by_key

    def add(self, key: LogKey, names: Iterable[str], offer: RepairOffer | None = None) -> None:
        """Ask for a check of the entries that have any of these objects."""
        suspicion = self._by_key.setdefault(key, Suspicion(set()))
        suspicion.names.update(names)
        suspicion.offer = offer or suspicion.offer

    def take(self, key: LogKey) -> Suspicion:
        """Remove and return a partition's suspicion."""
        return self._by_key.pop(key, Suspicion(set()))

    def keep_only(self, led: Set[LogKey]) -> None:
        """Forget the partitions that this broker does not lead."""
        self._by_key = {key: each for key, each in self._by_key.items() if key in led}
