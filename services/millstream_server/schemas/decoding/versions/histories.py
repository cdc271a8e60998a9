"""A worker's memory of the versions of schemas, and of the edits for recent queries. No I/O."""

from collections.abc import Mapping
from functools import lru_cache

from millstream.shared.tables.shapes import NULL, Shape, Struct
from millstream_server.schemas.decoding import SchemaUse
from millstream_server.schemas.decoding.registry import KnownSchemas
from millstream_server.schemas.decoding.versions.edits import Edits, Root
from millstream_server.schemas.decoding.versions.lineages import Lineages
from millstream_server.schemas.decoding.versions.named_fields import NamedFields
from millstream_server.schemas.decoding.versions.outlines import may_rename, outlines_of
from millstream_server.schemas.decoding.versions.planning import edits_for, unified_outline

# More than the versions of one subject, which are read in a cycle.
_OUTLINES_MAX = 16_384
_RESULTS_MAX = 1024

type _Lineage = tuple[int, ...]


class Histories:
    """An id never changes its schema, so everything but the lineages outlives an update."""

    def __init__(self, known: KnownSchemas) -> None:
        self._known = known
        self._lineages = Lineages(known.registry)
        self._outlines = lru_cache(_OUTLINES_MAX)(lambda each: outlines_of(known.schema(each)))
        self._may_rename = lru_cache(_OUTLINES_MAX)(lambda each: may_rename(known.schema(each)))
        self._has_renames = lru_cache(_RESULTS_MAX)(lambda ids: any(map(self._may_rename, ids)))
        self._unified = lru_cache(_RESULTS_MAX)(self._new_unified)
        self._edits = lru_cache(_RESULTS_MAX)(self._new_edits)

    def edits(self, topic: str, use: SchemaUse, named: NamedFields) -> Mapping[Root, Edits]:
        """Return the edits for those types of a schema that need any."""
        registry = self._known.registry
        if self._lineages.registry is not registry:
            self._lineages = Lineages(registry)
        schema_id, _ = use
        if schema_id not in registry.schemas:  # A file from before a restore may name it.
            return {}
        lineage = self._lineages.of(topic, use)
        if not self._has_renames(lineage):  # Then only the newest defaults matter.
            lineage = schema_id, lineage[-1]
        return self._edits(lineage, schema_id, named)

    def _new_edits(
        self, lineage: _Lineage, schema_id: int, named: NamedFields
    ) -> dict[Root, Edits]:
        outlines = self._outlines(schema_id)
        found = {}
        for root, own in outlines.items():
            unified = self._unified(lineage, _type_name(own), len(outlines) == 1, named)
            if edits := edits_for(unified, own, named):
                found[root] = edits
        return found

    def _new_unified(
        self, lineage: _Lineage, type_name: str, is_only_type: bool, named: NamedFields
    ) -> Shape:
        """Unify the types with a name. The only type of a schema may also have been renamed."""
        versions = []
        for outlines in map(self._outlines, lineage):
            namesakes = (each for each in outlines.values() if _type_name(each) == type_name)
            other = next(iter(outlines.values())) if is_only_type and len(outlines) == 1 else NULL
            versions.append(next(namesakes, other))
        return unified_outline(versions, named)


def _type_name(outline: Shape) -> str:
    return outline.name if isinstance(outline, Struct) else ""
