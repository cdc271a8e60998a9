"""Decides which parts of a record are binary. No I/O.

In a binary format, a replacement would contradict the lengths around it, so that other fields
decode wrongly or not at all. A log line may have any stray bytes, and must not be rejected for
them. A part that is binary only outside of log topics is therefore overwritten in place there.
"""

import re
from collections.abc import Container, Sequence

from millstream.record.reserved_headers import RESERVED_HEADERS
from millstream.record.schema_ids import (
    KEY_SCHEMA_HEADER,
    VALUE_SCHEMA_HEADER,
    has_prefix,
)
from millstream_server.logs.masking.binary_formats import may_be_pickle, strings_in

KEY_SCHEMA_NAME = KEY_SCHEMA_HEADER.encode()
VALUE_SCHEMA_NAME = VALUE_SCHEMA_HEADER.encode()

#: All control bytes but whitespace, and the escape that begins a terminal's colors.
CONTROL_BYTES = bytes({*range(0x20), 0x7F} - set(b"\t\n\v\f\r\x1b"))
#: A run of UTF-8 without control bytes. It may have several strings, and the bytes between them.
TEXT_RUN = re.compile(
    rb"(?:[\t-\r\x1b -~]++|[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}"
    rb"|[\xf0-\xf4][\x80-\xbf]{3})++"
)
# These are control bytes in Latin-1, and begin no character in UTF-8. They begin a small map or
# array in MessagePack, whose strings need no other control byte.
_LEADING_CONTROLS = frozenset(bytes([byte]) for byte in range(0x80, 0xA0))
# These begin text, but also Protobuf's first field, a map of CBOR, or a string of MessagePack.
_FORMAT_STARTS = frozenset(bytes([byte]) for byte in (0x0A, *range(0xA0, 0xC0), 0xD9))
# These begin many lines, but also a pickle of protocol 0.
_PICKLE_STARTS = frozenset((b"(", b"c"))
_BINARY_STARTS = _LEADING_CONTROLS | _FORMAT_STARTS | _PICKLE_STARTS
# These begin a dict of Python's marshal, all of whose lengths may read as whitespace or letters.
_MARSHAL_STARTS = (b"{\xda", b"{\xfa", b"\xfb\xda", b"\xfb\xfa")
# Log lines that only look like a schema's prefix: the zeros that a truncated file leaves (no schema
# has the id 0), text after one or two stray zeros, and big-endian UTF-16.
_TEXT_AFTER_ZERO = re.compile(rb"\0(?:\0{4}|[\0 -~][ -~]{3}|[ -~]\0[ -~]\0)")
# After three or four zeros, text also reads as a realistic id, and Avro or JSON can be printable
# too. Only the usual start of a log line proves that it is text.
_LINE_AFTER_ZEROS = re.compile(
    rb"""\0+ (?:\x1b\[[\d;]*m)* (?:
        \[? (?: \d{4}[-/]\d\d[-/]\d\d | \d\d:\d\d:\d\d | TRACE|DEBUG|INFO|WARN|ERROR|FATAL )
        | (?:<\d{1,3}>)? [A-Z][a-z]{2}\ [ \d]\d\ \d\d:
        | \d{1,3}(?:\.\d{1,3}){3}\ -
        | (?:time|ts|level)=
        | \{"[\w@]+":
    )""",
    re.VERBOSE,
)
_PLAIN_NAME = re.compile(rb"(?=.{1,40}\Z)(?:[A-Za-z_.-]++[0-9]{0,2}+){1,3}")
_RESERVED_NAMES = frozenset(name.encode() for name in RESERVED_HEADERS)


def is_binary(data: bytes, *, is_log_topic: bool) -> bool:
    """True if the bytes alone show that they are binary. In a log topic, only a schema's prefix
    counts. Most bytes above 127 may be text in some encoding."""
    if not is_log_topic:
        return has_controls(data) or _has_format(data)
    return has_prefix(data) and not _is_text_after_zeros(data)


def is_binary_key(key: bytes, header_names: Container[bytes], *, is_log_topic: bool) -> bool:
    """True if the key of a record with these headers is binary."""
    return KEY_SCHEMA_NAME in header_names or is_binary(key, is_log_topic=is_log_topic)


def is_binary_value(value: bytes, header_names: Container[bytes], *, is_log_topic: bool) -> bool:
    """True if the value of a record with these headers is binary."""
    return VALUE_SCHEMA_NAME in header_names or is_binary(value, is_log_topic=is_log_topic)


def is_binary_header(name: bytes, value: bytes, *, is_log_topic: bool) -> bool:
    """True if a header's value is binary. A reserved header either has a form that masks skip, or
    is free text, such as the error of a dead letter."""
    return name not in _RESERVED_NAMES and is_binary(value, is_log_topic=is_log_topic)


def has_binary(parts: Sequence[bytes]) -> bool:
    """True if the bytes of any part show that it is binary outside of log topics."""
    joined = b"".join(parts)
    if not joined.isascii() and any(part.startswith(_MARSHAL_STARTS) for part in parts):
        return True
    return _has_control_bytes(joined) or any(
        part[:1] in _LEADING_CONTROLS or _has_format(part)
        for part in parts
        if part[:1] in _BINARY_STARTS
    )


def has_controls(data: bytes) -> bool:
    """True if data is binary outside of log topics, whatever its format is."""
    has_start = data[:1] in _LEADING_CONTROLS or data.startswith(_MARSHAL_STARTS)
    return has_start or _has_control_bytes(data)


def header_part(name: bytes) -> str:
    """Return the words for a header in an error. They omit a name that could be a secret."""
    return f"header {name.decode()}" if _PLAIN_NAME.fullmatch(name) else "header"


def _has_format(data: bytes) -> bool:
    """True if data without control bytes has a known format."""
    start = data[:1]
    if start in _PICKLE_STARTS:
        return may_be_pickle(data) and strings_in(data) is not None
    return start in _FORMAT_STARTS and strings_in(data) is not None


def _has_control_bytes(data: bytes) -> bool:
    return len(data.translate(None, CONTROL_BYTES)) < len(data)


def _is_text_after_zeros(data: bytes) -> bool:
    """True if the zeros at the start are stray bytes before a log line, and not a prefix."""
    if _TEXT_AFTER_ZERO.match(data) or _LINE_AFTER_ZEROS.match(data):
        return True
    # After one or two zeros, text would be an id above half a million, with a payload of text too.
    text = data[:2].lstrip(b"\0") + data[2:]
    return not _has_control_bytes(text) and text.decode(errors="ignore").encode() == text
