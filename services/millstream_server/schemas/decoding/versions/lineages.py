"""Decides which schemas are the versions of a record's schema. No I/O."""

from collections import defaultdict
from functools import cached_property, lru_cache

from millstream.shared.schema_versions import main_subject, oldest_first, subject_of
from millstream_metadata.schemas import SchemaRegistry
from millstream_protocol.v1.schema_record_pb2 import SubjectVersion
from millstream_server.schemas.decoding import SchemaUse

_LINEAGES_MAX = 256


class Lineages:
    """An index of one revision of the registry. A *lineage* is a list of ids, oldest first."""

    def __init__(self, registry: SchemaRegistry) -> None:
        self.registry = registry
        self._lineage = lru_cache(_LINEAGES_MAX)(self._new_lineage)

    def of(self, topic: str, use: SchemaUse) -> tuple[int, ...]:
        """Return the lineage that includes a registered schema of a topic's keys or values."""
        schema_id, is_key = use
        subject = self.registry.schemas[schema_id].first_subject
        if versions := self._versions_by_id.get(schema_id):
            subject = subject_of(topic, versions, is_key=is_key)
        return self._lineage(subject, main_subject(topic, is_key=is_key))

    def _new_lineage(self, *names: str) -> tuple[int, ...]:
        subjects = filter(None, map(self.registry.subjects.get, names))
        removed = (schema_id for name in names for schema_id in self._removed_ids.get(name, ()))
        return tuple(oldest_first((subject.versions for subject in subjects), removed))

    @cached_property
    def _versions_by_id(self) -> dict[int, list[tuple[str, SubjectVersion]]]:
        versions = defaultdict(list)
        for name, subject in self.registry.subjects.items():
            for version in subject.versions:
                versions[version.id].append((name, version))
        return versions

    @cached_property
    def _removed_ids(self) -> dict[str, list[int]]:
        """The permanently deleted schemas by their first subject, which is all that remains."""
        ids = defaultdict(list)
        for schema_id in self.registry.schemas.keys() - self._versions_by_id.keys():
            ids[self.registry.schemas[schema_id].first_subject].append(schema_id)
        return ids
