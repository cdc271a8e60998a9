"""Writes and finds backup points. The functions raise StoreError."""

from contextlib import suppress
from datetime import UTC, datetime
from random import Random
from typing import NamedTuple

from millstream_server.archive.loader import decoding
from millstream_server.archive.manifests.format import ObjectRef
from millstream_server.archive.manifests.names import Stem
from millstream_server.archive.store.errors import Cause, MissingObjectError, StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.backup.format.names import POINT, new_stem, points_folder, published_folder
from millstream_server.backup.format.point import Point, decode_point, encode_point


class NoSingleBackupError(Exception):
    """A URL leads to no backup, or to several. The message includes the next step."""


class FoundBackup(NamedTuple):
    """The newest point of a backup."""

    root: str
    point: Point


async def write_point(store: ObjectStore, root: str, point: Point, random: Random) -> ObjectRef:
    """Store a point, so that it can be committed."""
    data = encode_point(point)
    ref = ObjectRef.of(f"{new_stem(point.sequence, random)}{POINT}", data)
    await store.put(f"{points_folder(root)}/{ref.name}", data)
    return ref


async def read_point(store: ObjectStore, root: str, ref: ObjectRef) -> Point:
    """Return the point that a commit refers to."""
    key = f"{points_folder(root)}/{ref.name}"
    data = await store.get(key)
    with decoding(store, key):
        ref.verify(data)
        return decode_point(data)


async def publish_point(store: ObjectStore, root: str, ref: ObjectRef, point: Point) -> None:
    """Make a committed point visible to restores. This can be repeated."""
    await store.put(f"{published_folder(root)}/{ref.name}", encode_point(point))


async def published_names(store: ObjectStore, root: str) -> list[str]:
    """Return the names of the published points, oldest first."""
    keys = [listed.key async for listed in store.objects(published_folder(root))]
    return sorted(key.rpartition("/")[2] for key in keys if key.endswith(POINT) and Stem.parse(key))


async def read_published(store: ObjectStore, root: str, name: str) -> Point:
    """Return a published point, or its original if the published copy is corrupt."""
    try:
        return await read_point_at(store, f"{published_folder(root)}/{name}")
    except StoreError as error:
        if error.cause == Cause.CORRUPT:
            with suppress(StoreError):
                return await read_point_at(store, f"{points_folder(root)}/{name}")
        raise


async def read_point_at(store: ObjectStore, key: str) -> Point:
    """Return the point with a key."""
    data = await store.get(key)
    with decoding(store, key):
        return decode_point(data)


async def newest_point(store: ObjectStore, root: str) -> Point | None:
    """Return the newest published point, or None if there is none."""
    names = await published_names(store, root)
    while names:
        try:
            return await read_published(store, root, names[-1])
        except MissingObjectError:  # A newer point may have replaced it since the listing.
            listed, names = names, await published_names(store, root)
            if names == listed:
                raise
    return None


async def find_backup(store: ObjectStore, choice: str = "") -> FoundBackup:
    """Return the only backup in a store. ``choice`` selects a root, or either half of one. Raises
    NoSingleBackupError."""
    roots = [
        f"{cluster}/{name}"
        for cluster in await store.folders("")
        for name in await store.folders(cluster)
    ]
    chosen = await _found(store, [at for at in roots if choice in ("", at, *at.split("/"))])
    if not (found := chosen or await _found(store, roots)):
        raise NoSingleBackupError(
            f"{store.url} has no backup; use the URL that was given to `millstream backup`, "
            "or the cluster's archive.url"
        )
    if len(chosen) != 1:
        problem = "several backups" if chosen else f"no backup {choice}"
        choices = ", ".join(map(_describe, found))
        raise NoSingleBackupError(f"{store.url} has {problem}; choose with --backup: {choices}")
    return chosen[0]


async def _found(store: ObjectStore, roots: list[str]) -> list[FoundBackup]:
    return [
        FoundBackup(root, point) for root in roots if (point := await newest_point(store, root))
    ]


def _describe(found: FoundBackup) -> str:
    time = datetime.fromtimestamp(found.point.cut_ms / 1000, UTC)
    return f"{found.root} (taken {time:%Y-%m-%d %H:%M:%S} UTC)"
