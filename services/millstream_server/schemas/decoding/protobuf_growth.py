"""Bounds the memory for parsing a Protobuf payload.

The parser allocates space for all fields of a message, even if the message has only two bytes.
"""

from typing import Any

from google.protobuf.message import DecodeError

from millstream.shared.varints import read_varint
from millstream_server.schemas.decoding.limits import OBJECTS_MAX, Allowance

_MESSAGE_BYTES_MIN = 2
_VARINT, _FIXED64, _DELIMITED, _GROUP_START, _GROUP_END, _FIXED32 = range(6)
# A field takes at most 16 bytes of memory.
_FIELDS_MAX = 4_000_000
# Allocating this many fields counts as one byte of text.
_FIELDS_PER_COST = 4


def widest_message(root: Any) -> int:
    """Return the most fields of any message that a message can contain."""
    seen: set[Any] = set()
    pending = [root]
    while pending:
        message = pending.pop()
        fields = [*message.fields, *message.file.pool.FindAllExtensions(message)]
        inner = {field.message_type for field in fields} - seen - {None}
        seen |= inner
        pending += inner
    return max((len(message.fields) or 1 for message in seen), default=0)


def check_growth(root: Any, widest: int, payload: bytes, allowance: Allowance) -> None:
    """Count the fields of all messages in a payload, set or not. A payload is scanned only if it is
    long enough to exceed its share of them. Raises DecodeError and ValueError."""
    fields_left, messages_left = _FIELDS_MAX, OBJECTS_MAX
    most_messages = len(payload) // _MESSAGE_BYTES_MIN
    is_cheap = most_messages * widest <= min(allowance.share * _FIELDS_PER_COST, _FIELDS_MAX)
    if not widest or (is_cheap and most_messages <= OBJECTS_MAX):
        return
    # The enclosing messages and their ends. An unknown group has no descriptor.
    around: list[tuple[Any, int]] = []
    message, at, end = root, 0, len(payload)
    while at < end or around:
        if at >= end:
            message, end = around.pop()
            continue
        tag, at = _varint(payload, at)
        wire_type = tag & 7
        inner, inner_end = _message_type(message, tag), end
        if wire_type == _DELIMITED:
            length, at = _varint(payload, at)
            inner_end = at + length
            at = at if inner else inner_end
        elif wire_type == _GROUP_END and around:
            message, end = around.pop()
        elif wire_type == _VARINT:
            at = _varint(payload, at)[1]
        elif wire_type != _GROUP_START:
            at += 8 if wire_type == _FIXED64 else 4
        if inner is None and wire_type != _GROUP_START:
            continue
        around.append((message, end))
        message, end = inner, inner_end
        fields = len(inner.fields) if inner else 0
        allowance.take(fields // _FIELDS_PER_COST)
        fields_left -= fields
        messages_left -= 1
        if fields_left < 0 or messages_left < 0:
            allowance.exceed()


def _message_type(message: Any, tag: int) -> Any:
    """Return the type of the message that begins after a tag, if the parser will read one."""
    number, wire_type = tag >> 3, tag & 7
    if message is None or wire_type not in (_DELIMITED, _GROUP_START) or number >> 29:
        return None
    field = message.fields_by_number.get(number)
    if field is None:
        try:
            field = message.file.pool.FindExtensionByNumber(message, number)
        except KeyError:
            return None
    is_group = field.type == field.TYPE_GROUP
    return field.message_type if is_group == (wire_type == _GROUP_START) else None


def _varint(payload: bytes, at: int) -> tuple[int, int]:
    """Fail as the parser would."""
    try:
        return read_varint(payload, at, len(payload))
    except ValueError:
        raise DecodeError from None
