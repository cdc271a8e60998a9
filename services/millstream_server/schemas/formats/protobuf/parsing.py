"""Turns a submitted schema into its canonical and normalized forms."""

import base64
import binascii
import re
from collections.abc import Iterator, Sequence

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.message import DecodeError

from millstream_server.schemas.formats.model import (
    TEXT_BYTES_MAX,
    Dependency,
    InvalidSchemaError,
    ParsedSchema,
    SchemaSource,
)
from millstream_server.schemas.formats.protobuf.compiler import compile_descriptor, compile_text
from millstream_server.schemas.formats.protobuf.declarations import (
    enums_of,
    messages_of,
    oneof_of,
    scopes_of,
)
from millstream_server.schemas.formats.protobuf.normalizing import normalize
from millstream_server.schemas.formats.protobuf.options import OptionPrinter
from millstream_server.schemas.formats.protobuf.printing import print_file
from millstream_server.schemas.formats.protobuf.scanning import NAME_CHARACTERS_MAX, scan
from millstream_server.schemas.formats.protobuf_pool import (
    FILE_NAME,
    imported_files,
    imports_of,
    load_file,
)

# Every statement of a text has a semicolon or a brace.
_BASE64 = re.compile(r"[A-Za-z0-9+/=\r\n]+")
_NEITHER_FORM = "The schema is neither a .proto file nor a FileDescriptorProto in Base64."
_NO_TEXT = "The descriptor cannot be written as a .proto file."


def parse(source: SchemaSource) -> ParsedSchema:
    """Validate a schema, and return its canonical and normalized forms."""
    file = compile_schema(source)
    dependencies = source.dependencies
    imports = imported_files(imports_of(file), dependencies)
    pool = load_file(file.SerializeToString(), dependencies).pool
    text = print_file(file, OptionPrinter(file, imports, pool))
    # The stored descriptor is that of the stored text, whichever form was submitted.
    canonical = file if text == source.text else _recompile(text, file, dependencies)
    normalized_text = print_file(normalize(canonical), OptionPrinter(file, imports, pool))
    normalized = (
        canonical if normalized_text == text else _recompile(normalized_text, file, dependencies)
    )
    return ParsedSchema(
        text, normalized_text, canonical.SerializeToString(), normalized.SerializeToString()
    )


def compile_schema(source: SchemaSource) -> FileDescriptorProto:
    """Return the validated descriptor of a schema in either form."""
    _check_size(source.text, "The schema")
    stripped = source.text.strip()
    if not stripped:
        raise InvalidSchemaError("The schema is empty.")
    if _BASE64.fullmatch(stripped):
        return _validate(_decode(stripped), source.dependencies)
    scanned = scan(source.text)
    file = compile_text(scanned, imported_files(scanned.imports, source.dependencies))
    if not scanned.map_entries:
        return file
    for name, message in messages_of(file):
        if name in scanned.map_entries:
            message.options.map_entry = True
    return _validate(file, source.dependencies)


def _check_size(text: str, subject: str) -> None:
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        raise InvalidSchemaError(f"{subject} is not valid Unicode.") from None
    if size > TEXT_BYTES_MAX:
        raise InvalidSchemaError(
            f"{subject} has {size:,} bytes, and the limit is {TEXT_BYTES_MAX:,}. "
            "Split it into several files."
        )


def _decode(text: str) -> FileDescriptorProto:
    try:
        file = FileDescriptorProto.FromString(base64.b64decode(text))
    except binascii.Error, DecodeError:
        raise InvalidSchemaError(_NEITHER_FORM) from None
    # Many short words decode to unknown fields.
    if not file.ListFields():
        raise InvalidSchemaError(_NEITHER_FORM)
    file.name = FILE_NAME
    file.ClearField("source_code_info")
    for name, _ in messages_of(file):
        if len(name) >= NAME_CHARACTERS_MAX:
            raise InvalidSchemaError(
                f"A full name is longer than {NAME_CHARACTERS_MAX} characters."
            )
    if not all(isinstance(name, str) for name in imports_of(file)):
        raise InvalidSchemaError("The name of an import is not valid UTF-8.")
    return file


def _validate(file: FileDescriptorProto, dependencies: Sequence[Dependency]) -> FileDescriptorProto:
    valid = compile_descriptor(file, imported_files(imports_of(file), dependencies))
    messages = dict(messages_of(valid))
    types = {field.type_name for message in messages.values() for field in message.field}
    prefix = f".{valid.package}" if valid.package else ""
    for name, message in messages.items():
        if message.options.map_entry and f"{prefix}.{name}" not in types:
            raise InvalidSchemaError(f"The map entry {name!r} belongs to no field.")
    return valid


def _recompile(
    text: str, original: FileDescriptorProto, dependencies: Sequence[Dependency]
) -> FileDescriptorProto:
    """Compile a printed text, and check that it means the same as the original. A descriptor can
    say more than the language, for example that a group's type is declared elsewhere."""
    _check_size(text, "With fully qualified names, the schema")
    try:
        scanned = scan(text)
        file = compile_text(scanned, imported_files(scanned.imports, dependencies))
    except InvalidSchemaError as error:
        # The positions are those of a text that the author has not seen.
        reason = re.sub(r"Line \d+, column \d+: ", "", str(error))
        raise InvalidSchemaError(f"{_NO_TEXT} {reason}") from None
    if changed := set(_meaning(original)) ^ set(_meaning(file)):
        name = min(name for name, _ in changed)
        raise InvalidSchemaError(f"{_NO_TEXT} The language cannot express {name!r} as declared.")
    return file


def _meaning(file: FileDescriptorProto) -> Iterator[tuple[str, object]]:
    """Yield the facts about each declaration that decide how a record is read."""
    for scope in scopes_of(file):
        nested = scope.message_type if isinstance(scope, FileDescriptorProto) else scope.nested_type
        # No record names a map's entry, so entries may swap their indexes.
        yield scope.name, tuple(None if item.options.map_entry else item.name for item in nested)
        for field in scope.extension:
            yield field.name, _field_facts(field)
    for name, message in messages_of(file):
        yield name, frozenset(message.reserved_name)
        for field in message.field:
            oneof = oneof_of(field)
            oneof_name = None if oneof is None else message.oneof_decl[oneof].name
            yield f"{name}.{field.name}", (oneof_name, _field_facts(field))
    for enum in enums_of(file):
        values = frozenset((value.name, value.number) for value in enum.value)
        yield enum.name, (values, frozenset(enum.reserved_name))


def _field_facts(field: FieldDescriptorProto) -> tuple[object, ...]:
    return (
        field.number,
        field.label,
        field.type,
        field.type_name,
        field.extendee,
        field.default_value,
        field.proto3_optional,
    )
