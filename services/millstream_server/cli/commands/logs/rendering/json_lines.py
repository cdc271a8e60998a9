"""Encodes records as JSON lines for a pipe."""

import base64
import json
import re
from collections.abc import Iterable

import msgspec

from millstream import SearchHit
from millstream_server.cli.records.decoded_output import decoded_members
from millstream_server.cli.records.record_format import record_object
from millstream_server.logs.formats.json_flaws import JSON_STRING, without_flaws
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.runtime.text.control_characters import visible_json

_ENCODER = msgspec.json.Encoder()
_VALIDATOR = msgspec.json.Decoder(msgspec.Raw)
# In valid JSON, these can only be white space between tokens.
_ON_ONE_LINE = bytes.maketrans(b"\n\r\t", b"   ")
# The values in which a search accepts more than standard JSON.
_VALUE = re.compile(f"{JSON_STRING}|(?P<constant>NaN|-?Infinity)")


def hit_object(record: SearchHit) -> dict[str, object]:
    """Return a record in the form of ``consume --format jsonl``, except that a value that is a JSON
    object stays an object. Such a value is checked and copied, which is faster than parsing it.
    If the copy had to change, ``valueBase64`` has the exact bytes."""
    out = record_object(record)
    text = out.get("value")
    if isinstance(text, str) and record.value and text.lstrip()[:1] == "{":
        data = record.value
        if _is_valid(data) or _is_valid(data := _standard_json(text)):
            out["value"] = msgspec.Raw(data := data.translate(_ON_ONE_LINE).strip())
            if data != record.value:
                out["valueBase64"] = base64.b64encode(record.value).decode()
    if record.decoded_key or record.decoded_value:
        out |= decoded_members(record.decoded_key, record.decoded_value)
    return out


def _is_valid(data: bytes) -> bool:
    try:
        _VALIDATOR.decode(data)
    except msgspec.DecodeError, RecursionError:
        return False
    return True


def _standard_json(text: str) -> bytes:
    return _VALUE.sub(_as_standard, without_flaws(text)).encode()


def _as_standard(token: re.Match[str]) -> str:
    """Return a token in a form that every reader accepts. NaN becomes a string, as in a search."""
    try:
        text = token["constant"] or json.loads(token[0], strict=False)
    except ValueError:
        return token[0]
    return json.dumps(without_surrogates(text), ensure_ascii=False)


def json_lines(objects: Iterable[object]) -> bytes:
    """Encode each object as one line. Characters that could control a terminal are escaped, because
    the reader of the pipe may print them."""
    data = _ENCODER.encode_lines(objects)
    if data.isascii() and b"\x7f" not in data:
        return data
    return visible_json(data.decode()).encode()
