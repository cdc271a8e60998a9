"""Parses requests, and rejects those that cannot be parsed or have unknown fields.

An older server must not execute only a part of what a newer client requests. A field that it does
not know may be a condition, such as "only if the log ends at this offset". Protobuf would drop the
field, and the server would do what the condition was meant to prevent. So calls that change
something reject unknown fields. Fields that can be ignored have numbers from ``HINTS_FROM``
upwards. Calls marked NO_SIDE_EFFECTS in their proto ignore all unknown fields, so that clients of
other versions can still read.
"""

from collections.abc import Callable, Iterator
from typing import Any

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.descriptor_pb2 import MethodOptions
from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet
from msgspec import Struct

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.text.field_names import quoted_name

HINTS_FROM = 1_000
# Only these services reject unknown fields: between nodes, the older version ignores them.
PUBLIC_PACKAGE = "millstream.v1"


class BuiltRequest(Struct, gc=False):
    """A request that an HTTP route has built itself, so that it needs no parsing."""

    #: The request's message, or an object with the same fields that is cheaper to build.
    message: object
    #: The size that counts towards the caller's quotas.
    size_bytes: int

    def __len__(self) -> int:
        return self.size_bytes


def refuses_unknown_fields(method: MethodDescriptor) -> bool:
    """True for the public methods that change something."""
    return (
        method.containing_service.file.package == PUBLIC_PACKAGE
        and method.GetOptions().idempotency_level != MethodOptions.NO_SIDE_EFFECTS
    )


def unknown_field_sentence(field: int | str, message_name: str) -> str:
    """The error message for a request with an unknown field, given by number or by name."""
    shown = quoted_name(field) if isinstance(field, str) else field
    return (
        f"this version of the server does not know field {shown} of {message_name}. The field "
        "may be a precondition, so the request was not executed"
    )


def parser_of(method: MethodDescriptor) -> Callable[[bytes], Any]:
    """Return the parser of a method's requests. It raises ServiceError for an invalid request."""
    message_type: Any = message_factory.GetMessageClass(method.input_type)
    changes = refuses_unknown_fields(method)

    def parse(data: bytes) -> Any:
        if len(data) > MESSAGE_BYTES_MAX:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the message has {len(data)} bytes, at most {MESSAGE_BYTES_MAX} are accepted",
            )
        try:
            message = message_type.FromString(data)
        except DecodeError:
            name = message_type.DESCRIPTOR.name
            raise ServiceError(
                Reason.INVALID_REQUEST, f"the bytes are not a message of type {name}"
            ) from None
        if changes and _discards(message):
            message = message_type.FromString(data)
            sentence = unknown_field(message)
            if sentence:
                raise ServiceError(Reason.UNSUPPORTED, sentence)
        return message

    return parse


def _discards(message: Message) -> bool:
    """Drop unknown fields, and return True if there were any. This is much faster than checking
    every record."""
    size = message.ByteSize()
    message.DiscardUnknownFields()
    return message.ByteSize() != size


def unknown_field(message: Any) -> str:
    """An error message for the first unknown field, at any depth, that cannot be ignored; empty if
    there is none."""
    return next(_unknown_fields(message), "")


def unknown_field_at_top(message: Any) -> str:
    """As ``unknown_field``, but only for fields of the message itself."""
    fields: Any = UnknownFieldSet(message)
    for field in fields or ():  # even an empty iteration is slow
        if field.field_number < HINTS_FROM:
            return unknown_field_sentence(field.field_number, message.DESCRIPTOR.name)
    return ""


def _unknown_fields(message: Any) -> Iterator[str]:
    if sentence := unknown_field_at_top(message):
        yield sentence
    for descriptor, value in message.ListFields():
        if descriptor.message_type is None or descriptor.message_type.GetOptions().map_entry:
            continue
        for inner in (value,) if isinstance(value, Message) else value:
            yield from _unknown_fields(inner)
