"""Finds the lines that are JSON objects with all their fields as members.

Such lines can be decoded in bulk. ``{"status":200,"message":"paid"}`` is one of them. In contrast,
``{"message":"paid status=200"}`` has the field ``status`` within its message, and Docker's
``{"log":...,"stream":...}`` wraps another line, so these two need the parser.
"""

from collections.abc import Iterator, Sequence
from itertools import compress, count
from typing import Any

import numpy as np
import stringzilla
from numpy.typing import NDArray

from millstream_server.logs.line.fields import NESTED, LineField
from millstream_server.logs.line.formats.json_object import JsonNumber
from millstream_server.logs.line.layers import KEYED_ROWS, MESSAGE_KEYS, texts_with_layers
from millstream_server.logs.line.levels import CODED_LEVELS, DEFAULT_LEVEL_KEYS, rank_of
from millstream_server.sealing.columns.shapes.decoding import decode_objects
from millstream_server.sealing.columns.shapes.objects import MISSING, JsonObjects

# A field may depend on these members, besides those with its own names.
_SHARED_KEYS = {*NESTED, *MESSAGE_KEYS, *CODED_LEVELS, *DEFAULT_LEVEL_KEYS}
# The signs of pairs, JSON, stack traces and invisible characters.
_FIELD_SIGNS = "={\r\n\ufeff"
_AS_IN_FORMAT_LITERALS = bytes.maketrans(b"123456789", b"0" * 9).lower()


def plain_objects(
    fields: Sequence[LineField], values: Sequence[bytes], *, needs_other_members: bool
) -> tuple[JsonObjects, NDArray[np.intp]]:
    """Return the objects and the indexes of the lines that can have these fields only as members
    or headers."""
    keys = None if needs_other_members else _SHARED_KEYS.union(*(field.keys for field in fields))
    objects, indexes = decode_objects(values, keys)
    layered = {*_wrappers(objects), *_with_fields_in_message(fields, objects)}
    return objects.without(layered), np.delete(indexes, list(layered))


def single_layer_objects(values: Sequence[bytes]) -> Iterator[tuple[JsonObjects, list[int]]]:
    """Yield the objects and the indexes of the lines whose message supplies no field at all, and
    is shown unchanged. Lines with rare keys come separately."""
    objects, indexes = decode_objects(values, None)
    yield _single_layers(objects, indexes)
    if 0 < len(indexes) < len(values):
        others = np.delete(np.arange(len(values)), indexes)
        lines = [values[index] for index in others.tolist()]
        objects, indexes = decode_objects(lines, None, as_dicts=True)
        yield _single_layers(objects, others[indexes])


def _single_layers(
    objects: JsonObjects, indexes: NDArray[np.intp]
) -> tuple[JsonObjects, list[int]]:
    layered = set(_wrappers(objects))
    for key in objects.keys.intersection(MESSAGE_KEYS):
        messages: Sequence[Any] = objects.inputs(key)
        texts = set(messages)
        if objects.types(key) != {str}:
            texts = {text for text in texts if type(text) is str}
        signs = filter("".join(texts).__contains__, _FIELD_SIGNS)
        doubtful = {text for sign in signs for text in texts if sign in text}
        doubtful.update(texts_with_layers(texts - doubtful if doubtful else texts))
        if doubtful:
            layered.update(compress(count(), map(doubtful.__contains__, messages)))
    return objects.without(layered), np.delete(indexes, list(layered)).tolist()


def _wrappers(objects: JsonObjects) -> Iterator[int]:
    for _, keys, _ in KEYED_ROWS:
        if keys <= objects.keys:
            rows = zip(*map(objects.values, keys), strict=True)
            yield from compress(count(), (MISSING not in values for values in rows))


def _with_fields_in_message(fields: Sequence[LineField], objects: JsonObjects) -> Iterator[int]:
    """Yield the lines whose message may name a field, or has a format that may supply a field which
    the object lacks."""
    lacking = [field for field in fields if field.is_in_formats and not _all_have(field, objects)]
    for key in objects.keys.intersection(MESSAGE_KEYS):
        messages: Sequence[Any] = objects.inputs(key)
        texts = messages
        if objects.types(key) != {str}:
            texts = [text for text in messages if type(text) is str]
        # The joined texts usually show that none of them needs a closer look.
        joined = "\0".join(texts)
        doubtful = set[str]()
        if named := [field for field in fields if field.may_be_named_in(joined)]:
            with_syntax = {text for text in texts if "=" in text or "{" in text}
            for field in named:
                doubtful.update(filter(field.may_be_named_in, with_syntax))
        if lacking and _may_have_format(joined, lacking):
            doubtful.update(texts_with_layers(set(texts)))
        if doubtful:
            yield from compress(count(), map(doubtful.__contains__, messages))


def _may_have_format(text: str, fields: Sequence[LineField]) -> bool:
    """False if a text has none of the formats that supply these fields."""
    if not all(field.stored_names for field in fields):  # Such a format has no literal.
        return True
    data = stringzilla.translate(text.encode(), _AS_IN_FORMAT_LITERALS)
    # A colour code may hide a format's literal.
    literals = {
        b"\x1b",
        b"#000",
        *(literal for field in fields for literal in field.format_literals),
    }
    return any(stringzilla.contains(data, literal) for literal in literals)


def _all_have(field: LineField, objects: JsonObjects) -> bool:
    if not objects.types(field.name) <= {str, int, JsonNumber}:
        return False
    levels = set(objects.inputs(field.name)) if field.is_level else ()
    return all(rank_of(str(level)) is not None for level in levels)
