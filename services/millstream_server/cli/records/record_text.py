"""Writes one record for a person, so that null, empty and binary data can be told apart."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from millstream.shared.wording import counted
from millstream_server.cli.records.record_columns import Headers
from millstream_server.runtime.text.control_characters import UNSAFE, visible

if TYPE_CHECKING:
    from millstream import DecodedData

_LABEL_WIDTH = 10
_HEX_ROW_BYTES = 16
_LAYOUT = str.maketrans("", "", "\t\n\r")


def labelled(label: str, text: str) -> str:
    """Return a line with a label, on which a text cannot begin further lines."""
    return f"{label:<{_LABEL_WIDTH}}{visible(text)}"


def content_lines(
    key: bytes | None,
    value: bytes | None,
    headers: Headers,
    decoded_key: "DecodedData | None" = None,
    decoded_value: "DecodedData | None" = None,
) -> Iterator[str]:
    """Yield the key, each header, and the whole value. Decoded text replaces the bytes."""
    for name, part in (("key", decoded_key), ("value", decoded_value)):
        if part and part.problem:
            yield labelled("problem", f"the {name} cannot be decoded: {part.problem}")
    if decoded_key and decoded_key.text is not None:
        yield labelled("key", decoded_key.text or "(empty)")
    else:
        yield labelled("key", _on_one_line(key))
    for name, data in headers:
        yield labelled("header", f"{name}={_on_one_line(data)}")
    if decoded_value and decoded_value.text is not None:
        size = counted(len(value or b""), "byte")
        yield labelled("value", f"({size}, decoded with the schema {decoded_value.schema_id})")
        yield from (labelled("", line) for line in decoded_value.text.split("\n"))
    elif not value:
        yield labelled("value", "(null, a tombstone)" if value is None else "(empty)")
    elif (text := _as_text(value)) is not None:
        yield labelled("value", f"({counted(len(value), 'byte')})")
        yield from (labelled("", line) for line in text.split("\n"))
    else:
        yield labelled("value", f"({counted(len(value), 'byte')}, in hexadecimal)")
        for start in range(0, len(value), _HEX_ROW_BYTES):
            yield labelled("", value[start : start + _HEX_ROW_BYTES].hex(" "))


def _on_one_line(data: bytes | None) -> str:
    if not data:
        return "(null)" if data is None else "(empty)"
    return _as_text(data) or f"(hexadecimal) {data.hex(' ')}"


def _as_text(data: bytes) -> str | None:
    """Return None for binary data, which may happen to be valid UTF-8."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return None
    return None if UNSAFE.search(text.translate(_LAYOUT)) else text
