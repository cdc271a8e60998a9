"""Checks every commit, upload and deletion in the archive (invariants 45 to 49)."""

from collections.abc import Iterator, Mapping, Set
from functools import partial
from typing import Any

from millstream_metadata.image import Image
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from tests.checker.archives import Manifest, garbage, published_head
from tests.simulation.world.archive.store import ARCHIVE_CONFIG
from tests.simulation.world.backups.secrets import is_secret
from tests.simulation.world.checks import Invariants
from tests.simulation.world.logs_on_disk import LogKey
from tests.simulation.world.world import World

# Clocks drift, and count whole milliseconds.
_GRACE_S = 0.99 * ARCHIVE_CONFIG.delete_delay_ms / 1000


class ArchiveChecks:
    """Observes the metadata and the bucket. It finds nothing in a schedule without an archive."""

    def __init__(self, world: World, invariants: Invariants) -> None:
        self._world = world
        self._invariants = invariants
        self._objects = world.archive.bucket.objects
        self._committed: dict[LogKey, Manifest] = {}
        # Every committed manifest, by the key under which it may be published.
        self._versions: dict[str, Manifest] = {}
        self._written: set[str] = set()
        self._compared: set[str] = set()
        # When each object was last part of a committed or published manifest.
        self._needed_s: dict[str, float] = {}
        world.decisions.observers.append(self._image_changed)
        world.archive.bucket.observers.append(self._bucket_changes)

    def _note(self, name: str, text: str) -> None:
        self._world.decisions.found.append((name, text))

    def _published(self, key: LogKey) -> Manifest | None:
        return self._versions.get(published_head(self._objects, *key))

    def _note_needed(self) -> None:
        for key, committed in self._committed.items():
            needed = committed.keys | (self._published(key) or committed).keys
            self._needed_s |= dict.fromkeys(needed, self._world.loop.now)

    # Commits

    def _image_changed(self, before: Image, after: Image) -> None:
        if before.archive is after.archive:
            return
        self._note_needed()
        for key in self._committed.keys() - after.archive.pointers.keys():
            del self._committed[key]
            self._world.count("archived_partitions_deleted")
        for key, pointer in after.archive.pointers.items():
            if pointer != before.archive.pointer(*key):
                folder = PartitionFolder.of(after, *key)
                try:
                    manifest = Manifest(folder.key(pointer.head), self._objects.get)
                    for name, text in self._commit_violations(after, key, manifest):
                        self._note(name, f"{folder.topic}-{key[1]} {pointer.head}: {text}")
                except ValueError as error:
                    self._note("manifest-broken", str(error))
                    return
                self._committed[key] = self._versions[folder.published_key(pointer.head)] = manifest

    def _commit_violations(
        self, image: Image, key: LogKey, manifest: Manifest
    ) -> Iterator[tuple[str, str]]:
        head, invariants = manifest.head, self._invariants
        place = head["topic"], head["partition"]
        if head["leader_epoch"] != image.partition(*key).leader_epoch:
            yield "deposed-leader-committed", str(image.partition(*key))
        if head["end_offset"] > invariants.highest_watermark(place):
            yield "uncommitted-archived", f"it ends at {head['end_offset']}"
        if head["start_offset"] > invariants.start_offsets.get(place, 0):
            yield "archive-lacks-records", f"it starts at {head['start_offset']}"
        if missing := manifest.keys - self._objects.keys():
            yield "manifest-broken", f"{min(missing)} does not exist"
        for segment in manifest.segments:
            if segment["parquet"]["name"] not in self._compared:
                self._compared.add(segment["parquet"]["name"])
                self._count_segment(key, segment)
                for entry in manifest.entries(segment, partial(self._may_be_erased, key)):
                    is_kept = key not in invariants.excused
                    yield from invariants.sealed_logs.differences(key, entry, is_kept)
        if head["pages"]:
            self._world.count("manifests_with_pages")

    def _may_be_erased(self, key: LogKey, offset: int) -> bool:
        if key in self._invariants.excused:
            return bool(self._world.secrets.topics)
        return self._invariants.sealed_logs.may_be_erased(key, offset)

    def _count_segment(self, key: LogKey, segment: Any) -> None:
        earlier = self._committed[key].segments if key in self._committed else ()
        base = segment["base_offset"]
        achieved = {
            "archived_segments": True,
            "archived_aborts": segment["aborted"],
            "archived_merges": any(old["base_offset"] == base for old in earlier),
            "archived_trims": any(old["base_offset"] < base < old["end_offset"] for old in earlier),
        }
        for name in filter(achieved.get, achieved):
            self._world.count(name)

    # Objects

    def _bucket_changes(self, operation: str, key: str) -> None:
        if ".backup" not in key and (stem := ObjectStem.parse(key)):
            self._note_needed()
            if operation == "put":
                self._check_put(key, stem)
            else:
                self._check_deletion(key)

    def _check_put(self, key: str, stem: ObjectStem) -> None:
        if "/topics/" in key:
            if key.endswith(".head.json") and key not in self._versions:
                self._note("uncommitted-published", key)
            return
        if key in self._written:
            self._note("object-name-repeated", key)
        self._written.add(key)
        *_, topic_id, folder, _ = key.split("/")
        number = int(folder.removeprefix("partition="))
        state = self._world.decisions.newest.partition(bytes.fromhex(topic_id), number)
        if state is not None and stem.leader_epoch < state.leader_epoch:
            self._world.count("deposed_uploads")

    def _check_deletion(self, key: str) -> None:
        if key in self._needed_s:
            self._world.count("superseded_objects_deleted")
            unused_s = self._world.loop.now - self._needed_s[key]
            is_erasing = self._world.decisions.newest.backups.pending_erasures()
            if unused_s < _GRACE_S and not (unused_s and is_erasing):
                name = "deleted-within-grace" if unused_s else "needed-object-deleted"
                self._note(name, f"{key} has been unused for {unused_s:.3f} s")
        elif "/topics/" not in key:
            self._world.count("abandoned_objects_deleted")
        elif any(key == published_head(self._objects, *log) for log in self._committed):
            self._note("needed-object-deleted", key)

    # The end of a schedule

    def is_complete(self, leader: Any) -> bool:
        """Return True if the published manifest has exactly the offsets and the leader epochs of a
        leader's log. This must also hold after an unclean election."""
        log, manifest = leader.log, self._published(leader.log.key)
        head = manifest.head if manifest else {"start_offset": 0, "end_offset": 0}
        offsets = range(head["start_offset"], head["end_offset"])
        is_current = manifest is self._committed.get(log.key)
        if not is_current or offsets != range(log.start_offset, log.end_offset):
            return False
        segments = manifest.segments if manifest else ()
        rows = (row for segment in segments for row in manifest.rows(segment))
        return all(row.leader_epoch == log.epochs.epoch_of(row.offset) for row in rows)

    def garbage(self) -> list[str]:
        """Return the unused objects, except in partitions whose segments were set aside."""
        heads = filter(None, (published_head(self._objects, *key) for key in self._committed))
        unused = garbage(self._objects, (Manifest(head, self._objects.get) for head in heads))
        pinning = {key.split("/")[-2].partition("-")[0] for key in unused if "set-aside" in key}
        return [key for key in unused if not any(topic_id in key for topic_id in pinning)]

    def row_violations(self, read: Mapping[Any, Set[int]]) -> Iterator[tuple[str, str]]:
        """Compare what SQL engines see with the offsets that read_committed consumers received."""
        for key, manifest in self._committed.items():
            head = manifest.head
            place = head["topic"], head["partition"]
            if place in read and key not in self._invariants.excused:
                start = self._invariants.start_offsets.get(place, 0)
                rows = (row for segment in manifest.segments for row in manifest.rows(segment))
                different = read[place] ^ {row.offset for row in rows if not is_secret(row.value)}
                if offsets := sorted(offset for offset in different if offset >= start):
                    yield "sql-differs", f"{place} at the offsets {offsets[:20]}"
