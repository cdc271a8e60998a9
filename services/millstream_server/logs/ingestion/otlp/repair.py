r"""Decodes OTLP messages, even if Protobuf's parser rejects one of their values. Does no I/O.

Collectors pass on the bytes of log files as they are, so strings are often not UTF-8. Each invalid
byte is written as ``\xNN``, which keeps its value. Values that are nested deeper than the parser
allows are replaced with a placeholder.
"""

from typing import Any

from google.protobuf.message import DecodeError, Message
from opentelemetry.proto.common.v1.common_pb2 import AnyValue

from millstream.record.protobuf_fields import delimited_tag, fields
from millstream.shared.varints import encode_varint

TOO_DEEP = "[nested too deeply]"
PRUNED_WARNING = f"values were replaced with {TOO_DEEP}"
# Protobuf's parser allows 100 levels of messages. A map takes three of them, and a list two.
_DEPTH_MAX = 96
_PLACEHOLDER = AnyValue(string_value=TOO_DEEP).SerializeToString()


def decode[Parsed: Message](message_type: type[Parsed], data: bytes) -> tuple[Parsed, bool]:
    """Return the message, and whether a value in it was replaced with ``TOO_DEEP``. Raises
    ValueError if the bytes are not a message of this type."""
    try:
        try:
            return message_type.FromString(data), False
        except DecodeError:
            repaired, pruned = _repaired(message_type.DESCRIPTOR, memoryview(data), 0)
        return message_type.FromString(repaired), pruned
    except (DecodeError, ValueError) as error:
        raise ValueError(f"a {message_type.__name__} cannot be decoded: {error}") from None


def _repaired(descriptor: Any, data: memoryview, depth: int) -> tuple[bytes, bool]:
    if depth >= _DEPTH_MAX and descriptor is AnyValue.DESCRIPTOR:
        return _PLACEHOLDER, True
    out = bytearray()
    pruned = False
    start = 0
    for tag, begin, end in fields(data):
        field = descriptor.fields_by_number.get(tag >> 3)
        value = None
        if field is not None and tag == delimited_tag(field.number):
            if field.type == field.TYPE_STRING:
                value = str(data[begin:end], "utf-8", "backslashreplace").encode()
            elif field.type == field.TYPE_MESSAGE:
                value, inner = _repaired(field.message_type, data[begin:end], depth + 1)
                pruned |= inner
        if value is None:
            out += data[start:end]
        else:
            out += encode_varint(tag) + encode_varint(len(value)) + value
        start = end
    return bytes(out), pruned
