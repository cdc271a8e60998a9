"""Finds schemas by their content, their subjects and their references without a scan.

This index is not part of the image, so that nodes which serve no schemas do not pay for it. A
broker derives it when a request first needs a revision.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import islice, takewhile

from millstream_metadata.schemas import SchemaRegistry
from millstream_protocol.v1.schema_record_pb2 import SchemaRecord, SubjectRecord, SubjectVersion

#: Each schema and subject counts as this much more than its size, for its objects in memory.
RECORD_OVERHEAD_BYTES = 200


def stored_bytes(record: SchemaRecord | SubjectRecord) -> int:
    """Return how much of the registry's limit a record uses."""
    return record.ByteSize() + RECORD_OVERHEAD_BYTES


class IndexedRegistry:
    """One revision of the registry. It never changes, so a request can keep it while it waits."""

    def __init__(self, registry: SchemaRegistry, earlier: "IndexedRegistry | None" = None) -> None:
        """With the index of an ``earlier`` revision, only the records that differ are read."""
        self.registry = registry
        self.schemas = registry.schemas
        self.subjects = registry.subjects
        self.ids_by_digest: dict[bytes, tuple[int, ...]] = {}
        #: By id, the schemas that refer to it directly.
        self.referrers: dict[int, tuple[int, ...]] = {}
        #: By id, the subjects with a version that has it, also after a soft delete.
        self.holders: dict[int, tuple[str, ...]] = {}
        self.bytes_by_owner: Counter[str] = Counter()
        before = SchemaRegistry()
        if earlier is not None:
            before = earlier.registry
            self.ids_by_digest = earlier.ids_by_digest.copy()
            self.referrers = earlier.referrers.copy()
            self.holders = earlier.holders.copy()
            self.bytes_by_owner = earlier.bytes_by_owner.copy()
        self._add_schemas_since(before)
        self._update_subjects_since(before)

    def _add_schemas_since(self, before: SchemaRegistry) -> None:
        ids_by_digest: dict[bytes, list[int]] = defaultdict(list)
        referrers: dict[int, list[int]] = defaultdict(list)
        for schema_id in sorted(self.schemas.keys() - before.schemas.keys()):
            record = self.schemas[schema_id]
            ids_by_digest[record.digest].append(schema_id)
            for referenced_id in set(record.reference_ids):
                referrers[referenced_id].append(schema_id)
            self.bytes_by_owner[record.owner] += stored_bytes(record)
        _extend(self.ids_by_digest, ids_by_digest)
        _extend(self.referrers, referrers)

    def _update_subjects_since(self, before: SchemaRegistry) -> None:
        old_subjects = before.subjects
        changed = [name for name, new in self.subjects.items() if old_subjects.get(name) is not new]
        lost: dict[int, set[str]] = defaultdict(set)
        gained: dict[int, list[str]] = defaultdict(list)
        for name in (*changed, *(old_subjects.keys() - self.subjects.keys())):
            old_ids = self._count_subject(old_subjects.get(name), -1)
            new_ids = self._count_subject(self.subjects.get(name), 1)
            for schema_id in old_ids - new_ids:
                lost[schema_id].add(name)
            for schema_id in new_ids - old_ids:
                gained[schema_id].append(name)
        for schema_id, names in lost.items():
            kept = (name for name in self.holders[schema_id] if name not in names)
            self.holders[schema_id] = tuple(kept)
        _extend(self.holders, gained)

    def _count_subject(self, subject: SubjectRecord | None, sign: int) -> set[int]:
        """Add or subtract the size of a subject, and return the ids of its versions."""
        if subject is None:
            return set()
        self.bytes_by_owner[subject.owner] += sign * stored_bytes(subject)
        return {version.id for version in subject.versions}

    def ids_with_guid(self, guid: bytes) -> list[int]:
        """Return the ids with a GUID in ascending order. They all have the same content."""
        lowest_id = self.registry.ids_by_guid.get(guid)
        if lowest_id is None:
            return []
        ids = self.ids_by_digest[self.schemas[lowest_id].digest]
        return sorted(schema_id for schema_id in ids if self.schemas[schema_id].guid == guid)

    def versions_with(self, schema_id: int) -> Iterator[tuple[str, SubjectVersion]]:
        """Yield each version that has a schema, with the name of its subject."""
        for name in sorted(self.holders.get(schema_id, ())):
            for version in self.subjects[name].versions:
                if version.id == schema_id:
                    yield name, version

    def subject_names(self, prefix: str, first: str = "") -> Iterator[str]:
        """Yield the names with a prefix in ascending order, starting at ``first``."""
        names = self._sorted_names
        start = bisect_left(names, max(prefix, first))
        return takewhile(lambda name: name.startswith(prefix), islice(names, start, None))

    @cached_property
    def _sorted_names(self) -> list[str]:
        return sorted(self.subjects)


def _extend[Key, Value](
    index: dict[Key, tuple[Value, ...]], added: Mapping[Key, list[Value]]
) -> None:
    for key, values in added.items():
        index[key] = (*index.get(key, ()), *values)
