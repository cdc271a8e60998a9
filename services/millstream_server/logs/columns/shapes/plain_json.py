"""Decodes many lines at once, if they are JSON objects that have all their fields as members."""

from collections.abc import Iterator, Sequence
from itertools import compress, count
from typing import Any

import msgspec
import numpy as np

from millstream_server.logs.columns.shapes.objects import Objects
from millstream_server.logs.columns.shapes.projection import contains, projected_objects
from millstream_server.logs.line.fields import Field, Fields
from millstream_server.logs.line.formats.json_object import COLON_OR_ESCAPE, Number, encode_colons
from millstream_server.logs.line.formats.text import visible_text
from millstream_server.logs.line.layers import KEYED_ROWS, MESSAGE_KEYS, recognize
from millstream_server.logs.line.levels import rank_of

_decode = msgspec.json.Decoder(dict[str, Any], float_hook=Number).decode


def plain_objects(fields: Sequence[Field], values: Sequence[bytes]) -> tuple[Objects, set[int]]:
    """Return an object for each line, and the indexes of the lines whose objects must be ignored,
    because only the parser can find these fields in them."""
    doubtful: set[int] = set()
    if (objects := projected_objects(fields, values)) is None:
        decoded, doubtful = _decoded(values)
        if doubtful:
            values = [b"" if index in doubtful else value for index, value in enumerate(values)]
        doubtful.update(_inexact(values, decoded))
        objects = Objects(decoded)
    return objects, doubtful.union(_wrappers(objects), _with_fields_in_message(fields, objects))


def _decoded(values: Sequence[bytes]) -> tuple[list[Fields], set[int]]:
    try:
        return list(map(_decode, values)), set()
    except (ValueError, RecursionError):
        objects = list(map(_object_in, values))
        return objects, {index for index, members in enumerate(objects) if not members}


def _object_in(value: bytes) -> Fields:
    try:
        return _decode(value) if value[:1] == b"{" else {}
    except (ValueError, RecursionError):
        return {}


def _inexact(values: Sequence[bytes], objects: list[Fields]) -> Iterator[int]:
    """Yield the lines with colours or repeated keys. As in ``parse_object``, a repeated key shows
    as a missing colon."""
    data = b"".join(values)
    has_disguises = _has_disguises(data)
    try:
        if has_disguises or _colons(encode_colons(objects)) != _colons(data):
            for index, value in enumerate(values):
                lacks_colon = encode_colons(objects[index]).count(b":") != value.count(b":")
                if lacks_colon or (has_disguises and _has_disguises(value)):
                    yield index
    except RecursionError:
        yield from range(len(values))


def _has_disguises(data: bytes) -> bool:
    if contains(data, b"#033"):
        return True
    return contains(data, b"\\u00") and COLON_OR_ESCAPE.search(data.decode("latin-1")) is not None


def _colons(data: bytes) -> int:
    return int(np.count_nonzero(np.frombuffer(data, np.uint8) == ord(":")))


def _wrappers(objects: Objects) -> Iterator[int]:
    for _, keys, _ in KEYED_ROWS:
        if keys <= objects.keys:
            yield from compress(count(), (members.keys() >= keys for members in objects.objects))


def _with_fields_in_message(fields: Sequence[Field], objects: Objects) -> Iterator[int]:
    """Yield the lines whose message may name a field, or has a format that may supply a field which
    the object lacks."""
    is_lacking = any(field.is_in_formats and not _all_have(field, objects) for field in fields)
    for key in objects.keys.intersection(MESSAGE_KEYS):
        messages = objects.inputs(key)
        texts = [text for text in set(messages) if isinstance(text, str)]
        doubtful = {
            text
            for text in texts
            if ("=" in text or "{" in text) and any(field.may_be_named_in(text) for field in fields)
        }
        if is_lacking:
            doubtful.update(text for text in texts if recognize(visible_text(text)))
        if doubtful:
            yield from compress(count(), map(doubtful.__contains__, messages))


def _all_have(field: Field, objects: Objects) -> bool:
    return all(
        isinstance(value, str | int) and not (field.is_level and rank_of(str(value)) is None)
        for value in set(objects.inputs(field.name))
    )
