"""Compares the versions of a schema by the rules of the SDK's tables. Runs in a search worker."""

from base64 import b64encode
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import reduce
from typing import cast

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from msgspec import msgpack

from millstream.shared.tables import shapes
from millstream.shared.tables.conforming import scalar_values, text_of
from millstream.shared.tables.readers import new_reader
from millstream.shared.tables.reading import BAD_VALUE
from millstream.shared.tables.shapes import Array, Field, List, Map, Shape, Struct
from millstream.v1 import schema_service_pb2 as pb
from millstream_protocol.v1.partition_search_service_pb2 import ScanResult
from millstream_server.schemas.decoding.decoder import RegisteredSchema
from millstream_server.schemas.decoding.registry import Schemas
from millstream_server.search.schema_versions.model import ANY_KEY, FieldChange

_Path = tuple[str, ...]


def compare_versions(ids: Sequence[int], schemas: Schemas) -> ScanResult:
    """Return the changes between some schemas, of which the oldest is first."""
    by_message: defaultdict[str, list[Shape]] = defaultdict(list)
    for decoder in filter(None, map(schemas.decoder, ids)):
        response = _response_for(decoder.schema)
        for message, indexes in _roots_of(decoder.schema):
            with suppress(*BAD_VALUE):  # Its records are reported as unreadable.
                by_message[message].append(new_reader(response, indexes).shape)
    changes = [each for versions in by_message.values() for each in _Comparison(versions).changes]
    return ScanResult(field_changes=msgpack.encode(changes))


class _Comparison:
    """Finds the counterpart of each field of the unified shape in each version."""

    def __init__(self, versions: Sequence[Shape]) -> None:
        # Both are keyed by the path in the unified shape.
        self._names: defaultdict[_Path, dict[_Path, None]] = defaultdict(dict)
        self._defaults: dict[_Path, tuple[str, ...]] = {}
        unified = reduce(shapes.unified, versions)
        for version in reversed(versions):
            self._compare(unified, version, (), ())

    @property
    def changes(self) -> Iterator[FieldChange]:
        for path in self._names | self._defaults:
            names = tuple(map(".".join, {path: None} | self._names.get(path, {})))
            if len(names) > 1 or path in self._defaults:
                yield FieldChange(names, self._defaults.get(path, ()))

    def _compare(self, unified: Shape, version: Shape, path: _Path, own_path: _Path) -> None:
        if shapes.is_union(unified):
            version = shapes.as_union(version)
        match unified, version:
            case Struct(), Struct():
                for field in unified.fields:
                    inner = _within(unified, path, field)
                    if own := shapes.counterpart(field, unified, version):
                        own_inner = _within(unified, own_path, own)
                        self._names[inner][own_inner] = None
                        self._compare(field.shape, own.shape, inner, own_inner)
                    elif field.default is not None and field.owner == version.name:
                        self._add_default(*field.default, inner)
            case List(), List():
                self._compare(unified.item, version.item, path, own_path)
            case Map(), Map():
                inner, own_inner = (*path, ANY_KEY), (*own_path, ANY_KEY)
                self._names[inner][own_inner] = None
                self._compare(unified.item, version.item, inner, own_inner)

    def _add_default(self, values: Array, shape: Shape, path: _Path) -> None:
        match shape:
            case Struct():
                for field, inner in zip(shape.fields, values.flatten(), strict=True):
                    self._add_default(inner, field.shape, _within(shape, path, field))
            case List():
                self._add_default(values.flatten(), shape.item, path)
            case Map():
                for at, key in enumerate(values.keys.to_pylist()):
                    self._add_default(values.items.slice(at, 1), shape.item, (*path, str(key)))
            case _:
                texts = map(text_of, scalar_values(values))
                if known := tuple(text for text in texts if text is not None):
                    self._defaults[path] = known


def _within(struct: Struct, path: _Path, field: Field) -> _Path:
    """A search sees a union as its bare value, so a branch has no name."""
    return path if struct.is_union else (*path, field.name)


def _response_for(schema: RegisteredSchema) -> pb.GetSchemaResponse:
    """Return a schema as the SDK receives it."""

    def text(source: str, descriptor: bytes) -> str:
        return b64encode(descriptor).decode() if schema.type == pb.SCHEMA_TYPE_PROTOBUF else source

    response = pb.GetSchemaResponse()
    response.schema.type = cast("pb.SchemaType.ValueType", schema.type)
    response.schema.text = text(schema.text, schema.descriptor)
    for each in schema.dependencies:
        response.dependencies.add(name=each.name).schema.text = text(each.text, each.descriptor)
    return response


def _roots_of(schema: RegisteredSchema) -> list[tuple[str, tuple[int, ...]]]:
    """Return the names and the indexes of the messages that records probably have: the first one,
    and those that are not a part of another. The other formats have a single type."""
    if schema.type != pb.SCHEMA_TYPE_PROTOBUF:
        return [("", ())]
    messages = FileDescriptorProto.FromString(schema.descriptor).message_type
    parts = {name for each in messages for name in _used_by(each) if name != each.name}
    return [
        (message.name, (index,))
        for index, message in enumerate(messages)
        if not index or message.name not in parts
    ]


def _used_by(message: DescriptorProto) -> Iterator[str]:
    yield from (field.type_name.rpartition(".")[2] for field in message.field)
    for nested in message.nested_type:
        yield from _used_by(nested)
