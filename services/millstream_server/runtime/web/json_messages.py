"""Turns requests from JSON into Protobuf, and responses back. This module does no I/O.

Unknown fields follow the rule of ``requests``. A name does not tell whether its field may be
ignored, so calls that change something reject all unknown fields. Searches warn about them.
"""

import json
import re
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import FieldDescriptor, MethodDescriptor
from google.protobuf.descriptor_pb2 import FieldDescriptorProto

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.requests import refuses_unknown_fields, unknown_field_sentence
from millstream_server.runtime.text.field_names import quoted_name

# This is lower than the limit for Protobuf, because parsed JSON takes up to thirty times its size
# in memory.
JSON_BYTES_MAX = 4 * 1024 * 1024
_WARNINGS_MAX = 5
_NAME_LENGTH_MAX = 100
_PROGRESS = "millstream.v1.SearchProgress"
_BASE64 = re.compile(r"[A-Za-z0-9+/_-]*+={0,2}")


def request_from_json(method: MethodDescriptor, text: bytes) -> tuple[bytes, list[str]]:
    """Return the serialised request, and warnings about its ignored keys. Raises ServiceError."""
    if len(text) > JSON_BYTES_MAX:
        raise ServiceError(
            Reason.REQUEST_TOO_LARGE,
            f"the message has {len(text)} bytes, at most {JSON_BYTES_MAX} are accepted as JSON",
        )
    strict = refuses_unknown_fields(method)
    message = message_factory.GetMessageClass(method.input_type)()
    try:
        document = json.loads(text.decode(), object_pairs_hook=_object)
        # JSON allows unpaired surrogates, which the Protobuf library cannot handle.
        json.dumps(document, ensure_ascii=False).encode()
        unknown = list(dict.fromkeys(_check(document, method.input_type, strict)))
        if not _merges(document, message, strict):
            raise ValueError(_invalid_field(document, method.input_type, strict))
    except (ValueError, RecursionError) as error:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"the body is not a {method.input_type.name} in JSON: {error}"
        ) from None
    return message.SerializeToString(), [_warning(*key) for key in unknown[:_WARNINGS_MAX]]


def response_to_json(method: MethodDescriptor, warnings: Sequence[str], data: bytes) -> bytes:
    """A serialised response as JSON. The progress of a search receives the warnings."""
    message = message_factory.GetMessageClass(method.output_type).FromString(data)
    progress: Any = getattr(message, "progress", None)
    if warnings and progress is not None and progress.DESCRIPTOR.full_name == _PROGRESS:
        progress.warnings.extend(warnings)
        progress.hints.extend(warnings)
    return json.dumps(json_format.MessageToDict(message), ensure_ascii=False).encode()


def _merges(document: dict[str, Any], message: Any, strict: bool) -> bool:
    """Merge a document into a message, or return False. The library's errors quote the invalid
    value, which may be a secret."""
    try:
        json_format.ParseDict(document, message, ignore_unknown_fields=not strict)
    except ValueError, OverflowError, json_format.ParseError:
        return False
    return True


def _invalid_field(document: dict[str, Any], message_type: Any, strict: bool) -> str:
    """Describe the first field that keeps a checked document from being merged."""
    message = message_factory.GetMessageClass(message_type)()
    for name, value in document.items():
        if _merges({name: value}, message, strict):
            continue
        field = _fields_of(message_type).get(name)
        if field is None:  # The library reads a name in brackets as an extension.
            return f"the key {quoted_name(name)} is not allowed"
        inner = field.message_type
        if inner and inner.GetOptions().map_entry:
            return f"{name} must be an object, in which each value is {_expected(inner.fields[1])}"
        if field.is_repeated and not isinstance(value, list):
            return f"{name} must be an array"
        if not field.is_repeated:
            if inner:
                return f"{name}.{_invalid_field(value, inner, strict)}"
            return f"{name} must be {_expected(field)}"
        index = next(
            index
            for index, item in enumerate(value)
            if not _merges({name: [item]}, message, strict)
        )
        if inner:
            return f"{name}[{index}].{_invalid_field(value[index], inner, strict)}"
        return f"{name}[{index}] must be {_expected(field)}"
    clashes = (
        [name for name in document if _fields_of(message_type).get(name) in oneof.fields]
        for oneof in message_type.oneofs
    )
    names = max(clashes, key=len, default=[])
    return f"{' and '.join(names)} exclude each other" if names[1:] else "it is nested too deeply"


def _expected(field: Any) -> str:
    if field.enum_type:
        return f"one of {', '.join(value.name for value in field.enum_type.values)}"
    if field.message_type:
        return f"a valid {field.message_type.name}"
    return f"a valid {FieldDescriptorProto.Type.Name(field.type).removeprefix('TYPE_').lower()}"


def _warning(name: str, message_type: Any) -> str:
    known = ", ".join(field.json_name for field in message_type.fields)
    return (
        f"The unknown key {name[:_NAME_LENGTH_MAX]!r} was ignored. "
        f"The keys of {message_type.name} are {known}."
    )


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) != len(pairs):
        raise ValueError("an object has a duplicate key")
    return found


def _check(document: Any, message_type: Any, strict: bool) -> Iterator[tuple[str, Any]]:
    """Reject input that the library would silently drop: text in place of a message, the
    characters of bytes that are not base64, and a field under both of its names. Yield each
    ignored key with the type of its message."""
    if not isinstance(document, dict):
        raise ValueError(f"a {message_type.name} must be an object")
    fields = _fields_of(message_type)
    for name, value in document.items():
        field = fields.get(name)
        if field is None:
            if strict:
                raise ServiceError(
                    Reason.UNSUPPORTED, unknown_field_sentence(name, message_type.name)
                )
            yield name, message_type
        elif name != field.name and field.name in document:
            raise ValueError(f"{name} and {field.name} are the same field")
        elif value is not None:
            yield from _check_field(value, field, strict)


def _check_field(value: Any, field: Any, strict: bool) -> Iterator[tuple[str, Any]]:
    values = value if field.is_repeated and isinstance(value, list) else [value]
    if field.message_type and field.message_type.GetOptions().map_entry:
        values = list(value.values()) if isinstance(value, dict) else []
        field = field.message_type.fields_by_name["value"]
    for text in values:
        if field.message_type:
            yield from _check(text, field.message_type, strict)
        elif field.type == FieldDescriptor.TYPE_BYTES and not (
            isinstance(text, str) and _BASE64.fullmatch(text)
        ):
            raise ValueError(f"{field.json_name} must be base64")


@cache
def _fields_of(message_type: Any) -> dict[str, Any]:
    return {name: field for field in message_type.fields for name in (field.name, field.json_name)}
