"""Encodes records as JSON lines for a pipe."""

from collections.abc import Iterable

import msgspec

from millstream_server.cli.records.record_format import ReadRecord, record_object
from millstream_server.runtime.text.control_characters import visible_json

_ENCODER = msgspec.json.Encoder()
_VALIDATOR = msgspec.json.Decoder(msgspec.Raw)
# In valid JSON, these can only be white space between tokens.
_ON_ONE_LINE = bytes.maketrans(b"\n\r\t", b"   ")


def hit_object(record: ReadRecord) -> dict[str, object]:
    """Return a record in the form of ``consume --format jsonl``, except that a value that is a JSON
    object stays an object. Such a value is checked and copied, which is faster than parsing it."""
    out = record_object(record)
    text = out.get("value")
    if isinstance(text, str) and record.value and text.lstrip()[:1] == "{":
        try:
            _VALIDATOR.decode(record.value)
        except (msgspec.DecodeError, RecursionError):
            return out
        out["value"] = msgspec.Raw(record.value.translate(_ON_ONE_LINE).strip())
    return out


def json_lines(objects: Iterable[object]) -> bytes:
    """Encode each object as one line. Characters that could control a terminal are escaped, because
    the reader of the pipe may print them."""
    data = _ENCODER.encode_lines(objects)
    if data.isascii() and b"\x7f" not in data:
        return data
    return visible_json(data.decode()).encode()
