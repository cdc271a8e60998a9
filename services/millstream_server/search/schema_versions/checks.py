"""Finds the field changes of the searched topics. A topic with one version needs no worker."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence

from msgspec import msgpack

from millstream_metadata.schemas import SchemaRegistry
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.derived_fields.fields import KEY_PREFIX
from millstream_server.runtime.system.cache_budget import CacheBudget, LruCache
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.schemas.decoding import SchemaUse
from millstream_server.search.schema_versions.advice import Uses, version_warning
from millstream_server.search.schema_versions.lineages import Lineages
from millstream_server.search.schema_versions.model import FieldChange

_CACHE_BYTES_MAX = 4 << 20
_CACHE_ENTRY_BYTES = 300
_WARNINGS_MAX = 8

#: The searched topics, each with the schemas that its scans have reported.
TopicSchemas = Mapping[str, Collection[SchemaUse]]


class SchemaVersionChecks:
    """A broker's memory of the changes between the versions of schemas."""

    def __init__(self, run: Callable[[pb.ScanTask], Awaitable[pb.ScanResult]]) -> None:
        """``run`` passes a task to a search worker."""
        self._run = run
        self._lineages = Lineages(SchemaRegistry())
        self._changes: LruCache[list[FieldChange]] = LruCache(budget=CacheBudget(_CACHE_BYTES_MAX))

    async def warnings(
        self, registry: SchemaRegistry, topics: TopicSchemas, uses: Uses
    ) -> list[str]:
        """Like ``strict_warnings``, but a failed comparison is only another warning."""
        try:
            return await self.strict_warnings(registry, topics, uses)
        except ServiceError as error:
            effect = "so the result may miss records with renamed or added fields"
            return [
                version_warning("the topics", f"could not be compared, {effect}: {error.message}")
            ]

    async def strict_warnings(
        self, registry: SchemaRegistry, topics: TopicSchemas, uses: Uses
    ) -> list[str]:
        """Return a sentence for each use of a field that misreads some versions of the topics'
        schemas. Raises ServiceError."""
        if registry is not self._lineages.registry:
            self._lineages = Lineages(registry)
        lineages = self._lineages
        warnings: list[str] = []
        for topic, used in sorted(topics.items()):
            changes: list[FieldChange] = []
            for is_key in False, True:
                used_ids = [schema_id for schema_id, of_key in used if of_key == is_key]
                for ids in lineages.of(topic, used_ids, is_key=is_key):
                    if not uses.names_fields:
                        return []
                    found = await self._changes_between(registry, ids)
                    changes += map(_of_key, found) if is_key else found
            texts = dict.fromkeys(uses.misreadings(changes)) if changes else ()
            warnings += (version_warning(as_code(topic), text) for text in texts)
            if len(warnings) >= _WARNINGS_MAX:
                break
        return warnings[:_WARNINGS_MAX]

    async def _changes_between(
        self, registry: SchemaRegistry, ids: Sequence[int]
    ) -> list[FieldChange]:
        # A leader may report a schema before this broker has it. The task then waits for it.
        known = registry.schemas
        key = b"".join(known[each].digest if each in known else b"%16d" % each for each in ids)
        changes = self._changes.find(key)
        if changes is None:
            result = await self._run(pb.ScanTask(compared_schema_ids=ids))
            changes = msgpack.decode(result.field_changes, type=list[FieldChange])
            if not result.met_unknown_schema:
                self._changes.put(key, changes, len(key) + _CACHE_ENTRY_BYTES * (1 + len(changes)))
        return changes


class VersionWatch:
    """The warnings of one search, which change with the registry and with the scanned records."""

    def __init__(self, checks: SchemaVersionChecks, uses: Uses) -> None:
        self._checks = checks
        self._uses = uses
        self._used: dict[str, frozenset[SchemaUse]] = {}
        self._checked: tuple[int, TopicSchemas] | None = None
        self.warnings: list[str] = []

    def add(self, topic: str, used: Collection[SchemaUse]) -> None:
        """Note the schemas that a scan has reported."""
        if used:
            self._used[topic] = self._used.get(topic, frozenset()).union(used)

    async def check(self, registry: SchemaRegistry, topics: Iterable[str]) -> None:
        """Bring ``warnings`` up to date."""
        if not (registry.schemas or self._used):
            return
        current = dict.fromkeys(topics, frozenset[SchemaUse]()) | self._used
        if self._checked != (registry.revision, current):
            self._checked = registry.revision, current
            self.warnings = await self._checks.warnings(registry, current, self._uses)


def _of_key(change: FieldChange) -> FieldChange:
    return FieldChange(tuple(KEY_PREFIX + name for name in change.names), change.default)
