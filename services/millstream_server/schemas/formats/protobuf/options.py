"""Prints options and constants in one notation, which no library's version changes."""

import re
import struct
from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from typing import Any

from google.protobuf import descriptor_pb2, message_factory
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, Message

from millstream.shared.confluent_files import DESCRIPTOR_FILE
from millstream_server.schemas.formats.model import TEXT_BYTES_MAX, InvalidSchemaError
from millstream_server.schemas.formats.protobuf.declarations import enums_of, messages_of

# Controls, line separators, and the surrogates that stand for bytes outside UTF-8.
_ESCAPED = re.compile('["\\\\\x00-\x1f\x7f-\x9f\u2028\u2029\udc80-\udcff]')
_SHORT_ESCAPES = {'"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}


def quote(value: str | bytes) -> str:
    """Return a string literal. The library returns bytes for a string that is not UTF-8."""

    def escape(found: re.Match[str]) -> str:
        encoded = found[0].encode(errors="surrogateescape")
        return _SHORT_ESCAPES.get(found[0]) or "".join(f"\\{byte:03o}" for byte in encoded)

    text = value.decode(errors="surrogateescape") if isinstance(value, bytes) else value
    return f'"{_ESCAPED.sub(escape, text)}"'


class OptionPrinter:
    """Prints the options of one file, in the order of their numbers. An option that neither the
    file nor an import declares has no name, and is left out."""

    def __init__(
        self,
        file: FileDescriptorProto,
        imports: Sequence[FileDescriptorProto],
        pool: DescriptorPool,
    ) -> None:
        self._file = file
        self._imports = imports
        self._characters = 0
        has_custom_options = any(imported.name == DESCRIPTOR_FILE for imported in imports)
        self._pool = pool if has_custom_options else _standard_options()

    def assignments(self, options: Message) -> list[str]:
        """Return ``name = value`` for each option."""
        encoded = options.SerializePartialToString()
        if not encoded:
            return []
        kind = self._pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
        try:
            parsed = message_factory.GetMessageClass(kind).FromString(encoded)
        except DecodeError:
            raise InvalidSchemaError(
                "The value of a custom option is invalid, or is nested too deeply."
            ) from None
        return list(self._assignments(parsed, ""))

    def _assignments(self, options: Message, prefix: str) -> Iterator[str]:
        for field, value in _values(options):
            name = prefix + (f"({self._name(field)})" if field.is_extension else field.name)
            if name == "features":
                yield from self._assignments(value, "features.")
            else:
                yield f"{self._counted(name)} = {self._constant(field, value)}"

    def _counted(self, name: str) -> str:
        """Limit the output. A value of one byte in a descriptor can have a long name."""
        self._characters += len(name)
        if self._characters > TEXT_BYTES_MAX:
            raise InvalidSchemaError(
                f"Written out, the schema's options exceed the limit of {TEXT_BYTES_MAX:,} bytes."
            )
        return name

    def _constant(self, field: FieldDescriptor, value: Any) -> str:
        if isinstance(value, dict):
            entry = field.message_type
            assert entry is not None
            return self._aggregate([(entry.fields_by_name[key], value[key]) for key in value])
        if isinstance(value, Message):
            return self._aggregate(list(_values(value)))
        if isinstance(value, str | bytes):
            return quote(value)
        if isinstance(value, bool):
            return str(value).lower()
        if field.enum_type is not None:
            # Of several names for a number, the first is the usual one.
            names = (known.name for known in field.enum_type.values if known.number == value)
            return self._counted(next(names, str(value)))
        if field.type == FieldDescriptor.TYPE_FLOAT:
            return _shortest_float(value)
        return repr(value)

    def _aggregate(self, values: list[tuple[FieldDescriptor, Any]]) -> str:
        members = []
        for field, value in values:
            name = f"[{field.full_name}]" if field.is_extension else _text_format_name(field)
            members.append(f"{self._counted(name)}: {self._constant(field, value)}")
        return f"{{ {', '.join(members)} }}" if members else "{}"

    def _name(self, extension: FieldDescriptor) -> str:
        """Return an option's usual name, with a leading dot only if it could be ambiguous."""
        name: str = extension.full_name
        return f".{name}" if name.partition(".")[0] in self._inner_names else name

    @cached_property
    def _inner_names(self) -> set[str]:
        """The names that a lookup from inside the file might find before the outermost scope."""
        names: set[str] = set()
        for file in (self._file, *self._imports):
            names.update(file.package.split(".")[1:])
            if file.package:
                names.update(item.name for item in file.message_type)
                names.update(item.name for item in file.enum_type)
                names.update(item.name for item in file.service)
                names.update(item.name for item in file.extension)
                names.update(value.name for enum in file.enum_type for value in enum.value)
        for _, message in messages_of(self._file):
            for items in (
                message.field,
                message.oneof_decl,
                message.nested_type,
                message.enum_type,
                message.extension,
            ):
                names.update(item.name for item in items)
        names.update(value.name for enum in enums_of(self._file) for value in enum.value)
        names.update(method.name for service in self._file.service for method in service.method)
        return names


@cache
def _standard_options() -> DescriptorPool:
    """Return a pool without the extensions that this process happens to have imported."""
    pool = DescriptorPool()
    pool.AddSerializedFile(descriptor_pb2.DESCRIPTOR.serialized_pb)
    return pool


def _values(message: Message) -> Iterator[tuple[FieldDescriptor, Any]]:
    """Yield each value of each field. An entry of a map is a dict."""
    for field, value in sorted(message.ListFields(), key=lambda item: item[0].number):
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            yield from ((field, {"key": key, "value": value[key]}) for key in sorted(value))
        elif field.is_repeated:
            yield from ((field, item) for item in value)
        else:
            yield field, value


def _text_format_name(field: FieldDescriptor) -> str:
    """Return a field's name in the text format, where a group has the name of its type."""
    kind = field.message_type
    is_group = field.type == FieldDescriptor.TYPE_GROUP
    if is_group and kind is not None and kind.containing_type == field.containing_type:
        return str(kind.name if kind.name.lower() == field.name else field.name)
    return str(field.name)


def _shortest_float(value: float) -> str:
    """Return the shortest decimal number that rounds to a 32-bit float."""
    for digits in range(1, 10):
        rounded = float(f"{value:.{digits}g}")
        try:
            if struct.pack("<f", rounded) == struct.pack("<f", value):
                return repr(rounded)
        except OverflowError:
            continue
    return repr(value)
