"""Finds the edits that give the records of one version the fields that a query names. No I/O.

The outlines of all versions are unified as the columns of a table are, so both agree on the names
of a field and on its default. Before that, each outline is reduced to the named fields.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cache, reduce
from itertools import groupby

from millstream.shared.tables import shapes
from millstream.shared.tables.shapes import NULL, Field, List, Map, Shape, Struct
from millstream_server.schemas.decoding.limits import TextBudget
from millstream_server.schemas.decoding.versions.edits import Edits, MemberEdit, ObjectEdit, edited
from millstream_server.schemas.decoding.versions.named_fields import NamedFields
from millstream_server.schemas.decoding.versions.outlines import OmittableField


def unified_outline(versions: Sequence[Shape], named: NamedFields) -> Shape:
    """Return the named fields of some outlines, of which the oldest is first."""
    fields = _fields_in(versions)
    names = _with_aliases({name for name in _names_of(fields) if named.mentions(name)}, fields)
    prune = _pruner(names, keeps_parents=bool(named.deep_paths))
    return reduce(shapes.unified, (shape for shape, _ in groupby(map(prune, versions))))


def _fields_in(versions: Iterable[Shape]) -> set[Field]:
    fields: set[Field] = set()
    pending = list(versions)
    while pending:
        match pending.pop():
            case Struct(fields=own):
                new = set(own) - fields
                fields |= new
                pending += (field.shape for field in new)
            case List(item=item) | Map(item=item):
                pending.append(item)
    return fields


def _names_of(fields: Iterable[Field]) -> set[str]:
    return {name for field in fields for name in (field.name, *field.aliases)}


def _with_aliases(names: set[str], fields: set[Field]) -> set[str]:
    """Add the names that any chain of aliases connects with these."""
    linked: dict[str, set[str]] = {}
    for field in fields:
        for alias in field.aliases:
            linked.setdefault(alias, set()).add(field.name)
            linked.setdefault(field.name, set()).add(alias)
    pending = list(names)
    while pending:
        new = linked.get(pending.pop(), set()) - names
        names |= new
        pending += new
    return names


def _pruner(names: set[str], *, keeps_parents: bool) -> Callable[[Shape], Shape]:
    """Return a function that removes all other fields. Equal results are the same object."""

    @cache
    def struct(fields: tuple[Field, ...], name: str, is_union: bool) -> Struct:
        pruned = (replace(field, shape=prune(field.shape)) for field in fields)
        return Struct(tuple(pruned), name, is_union)

    def is_kept(field: Field) -> bool:
        return field.name in names or (keeps_parents and field.shape is not NULL)

    @cache
    def prune(shape: Shape) -> Shape:
        match shape:
            case Struct():
                fields = shape.fields if shape.is_union else tuple(filter(is_kept, shape.fields))
                return struct(fields, shape.name, shape.is_union)
            case List() | Map():
                return replace(shape, item=prune(shape.item))
        return shape

    return prune


def outermost(types: Collection[Shape]) -> list[Shape]:
    """Return those types of a schema that are not just a part of another one."""
    parts = set()
    for field in _fields_in(types):
        shape = field.shape
        while isinstance(shape, List | Map):
            shape = shape.item
        if isinstance(shape, Struct) and shape.name:
            parts.add(shape.name)
    outer = [each for each in types if not (isinstance(each, Struct) and each.name in parts)]
    return outer or list(types)


def has_field(unified: Shape, own: Shape, named: NamedFields) -> bool:
    """True if one version declares a named field, under any of its names."""
    if named.is_empty:
        return False
    match unified, own:
        case Struct(is_union=True), _:
            branches = _members(unified, shapes.as_union(own))
            return any(
                source and has_field(field.shape, source.shape, named)
                for _, field, source in branches
            )
        case Struct(), Struct():
            return any(
                named.names(name) or has_field(field.shape, source.shape, named.within(name))
                for name, field, source in _members(unified, own)
                if source
            )
        case List(), List():
            return has_field(unified.item, own.item, named)
        case Map(), Map():
            return own.item == NULL or has_field(unified.item, own.item, named.within_any_key())
    return False


def edits_for(unified: Shape, own: Shape, named: NamedFields) -> Edits:
    """Return the edits for the values of one version, given its whole outline."""
    edits = tuple(_object_edits(unified, own, named, is_branch=False))
    return edits if any(edit.members or edit.values for edit in edits) else ()


def _object_edits(
    unified: Shape, own: Shape, named: NamedFields, *, is_branch: bool
) -> Iterator[ObjectEdit]:
    if named.is_empty:
        return
    match unified, own:
        case Struct(is_union=True), _:
            yield from _union_edits(unified, shapes.as_union(own), named)
        case Struct(), Struct():
            members = dict(_member_edits(unified, own, named))
            keys = frozenset(own.by_name) if is_branch else None
            yield ObjectEdit(tuple(members.values()), keys=keys)
        case List(), List():
            yield from _object_edits(unified.item, own.item, named, is_branch=is_branch)
        case Map(), Map():
            yield ObjectEdit(values=edits_for(unified.item, own.item, named.within_any_key()))


def _union_edits(unified: Struct, own: Struct, named: NamedFields) -> list[ObjectEdit]:
    """Records with the same fields look alike, so they get only the edits that they share."""
    by_keys: dict[frozenset[str] | None, ObjectEdit] = {}
    for field in unified.fields:
        if branch := shapes.counterpart(field, unified, own):
            for edit in _object_edits(field.shape, branch.shape, named, is_branch=True):
                alike = by_keys.get(edit.keys, edit)
                shared = tuple(member for member in edit.members if member in alike.members)
                by_keys[edit.keys] = edit._replace(members=shared)
    return sorted(by_keys.values(), key=lambda edit: edit.keys is None)


def _member_edits(
    unified: Struct, own: Struct, named: NamedFields
) -> Iterator[tuple[str, MemberEdit]]:
    for name, field, source in _members(unified, own):
        inner = named.within(name)
        is_parent = bool(inner.paths) and field.shape != NULL
        # Paths at any depth also lead through the members that the record has.
        if named.names(name) or is_parent or (name in own.by_name and inner.deep_paths):
            edit = _member_edit(name, field, source, own.name, inner)
            if edit != MemberEdit(name, name, None, ()):
                yield name, edit


def _members(unified: Struct, own: Struct) -> Iterator[tuple[str, Field, Field | None]]:
    """Yield each name of each unified field, with that field, and with its source in a version."""
    for field in unified.fields:
        # A former name that a later version reuses stands for the later field.
        for name in field.name, *sorted(field.aliases.difference(unified.by_name)):
            yield name, field, own.by_name.get(name) or shapes.counterpart(field, unified, own)


def _member_edit(
    name: str, unified: Field, source: Field | None, owner: str, inner: NamedFields
) -> MemberEdit:
    if source is None:
        default = _default(unified, unified, inner) if unified.owner == owner else None
        return MemberEdit(name, name, default, ())
    default = _default(source, unified, inner) if isinstance(source, OmittableField) else None
    return MemberEdit(name, source.name, default, edits_for(unified.shape, source.shape, inner))


def _default(declared: Field, unified: Field, inner: NamedFields) -> bytes | None:
    """Return the text of a default, which has the fields of the version that declares it."""
    if declared.default is None or not inner.with_defaults:
        return None
    text, shape = declared.default
    if text == b"null" and not inner.sees_null:
        return None
    return edited(text, edits_for(unified.shape, shape, inner), TextBudget().allowance(len(text)))
