"""Extends a mask to the names that its fields have in other versions of a schema. No I/O."""

from collections import defaultdict
from collections.abc import Iterable
from itertools import product

from msgspec.structs import replace

from millstream_server.logs.masking.rule import MaskRule
from millstream_server.schemas.decoding import SchemaUse
from millstream_server.schemas.decoding.registry import Schemas
from millstream_server.schemas.decoding.versions.edits import Edits, all_members
from millstream_server.schemas.decoding.versions.named_fields import NamedFields, NamedParts
from millstream_server.schemas.decoding.versions.resolver import FieldResolver


def rules_by_schema(
    rule: MaskRule, uses: Iterable[SchemaUse], schemas: Schemas, topic: str
) -> dict[SchemaUse, MaskRule]:
    """Return the mask for the keys or values of each schema. Raises RegistryNeeded."""
    named = NamedFields.at_any_depth(rule.fields)
    resolver = FieldResolver(schemas, topic, lambda: NamedParts(named, named))
    return {use: _extended(rule, resolver.edits(use).values()) for use in uses}


def _extended(rule: MaskRule, all_edits: Iterable[Edits]) -> MaskRule:
    own_names: defaultdict[str, set[str]] = defaultdict(set)
    for edits in all_edits:
        for member in all_members(edits):
            own_names[member.name.lower()].add(member.source)
    if not own_names:
        return rule
    fields = dict.fromkeys(rule.fields)
    for field in rule.fields:
        steps = ([step, *sorted(own_names[step.lower()])] for step in field.split("."))
        fields |= dict.fromkeys(map(".".join, product(*map(dict.fromkeys, steps))))
    return replace(rule, fields=tuple(fields))
