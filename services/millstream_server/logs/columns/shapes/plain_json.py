"""Finds the lines that are JSON objects with all their fields as members."""

from collections.abc import Iterator, Sequence
from itertools import compress, count

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.shapes.decoding import decode_objects
from millstream_server.logs.columns.shapes.objects import MISSING, Objects
from millstream_server.logs.line.fields import Field
from millstream_server.logs.line.layers import KEYED_ROWS, MESSAGE_KEYS, texts_with_layers
from millstream_server.logs.line.levels import rank_of


def plain_objects(
    fields: Sequence[Field], values: Sequence[bytes]
) -> tuple[Objects, NDArray[np.intp]]:
    """Return the objects and the indexes of the lines that can have these fields only as members
    or headers."""
    objects, wrong = decode_objects(values)
    objects, indexes = objects.without(wrong), np.delete(np.arange(len(values)), list(wrong))
    layered = {*_wrappers(objects), *_with_fields_in_message(fields, objects)}
    return objects.without(layered), np.delete(indexes, list(layered))


def _wrappers(objects: Objects) -> Iterator[int]:
    for _, keys, _ in KEYED_ROWS:
        if keys <= objects.keys:
            rows = zip(*map(objects.values, keys), strict=True)
            yield from compress(count(), (MISSING not in values for values in rows))


def _with_fields_in_message(fields: Sequence[Field], objects: Objects) -> Iterator[int]:
    """Yield the lines whose message may name a field, or has a format that may supply a field which
    the object lacks."""
    is_lacking = any(field.is_in_formats and not _all_have(field, objects) for field in fields)
    for key in objects.keys.intersection(MESSAGE_KEYS):
        messages = objects.inputs(key)
        texts = {text for text in messages if type(text) is str}
        doubtful = {
            text
            for text in texts
            if ("=" in text or "{" in text) and any(field.may_be_named_in(text) for field in fields)
        }
        if is_lacking:
            doubtful.update(texts_with_layers(texts))
        if doubtful:
            yield from compress(count(), map(doubtful.__contains__, messages))


def _all_have(field: Field, objects: Objects) -> bool:
    return all(
        isinstance(value, str | int) and not (field.is_level and rank_of(str(value)) is None)
        for value in set(objects.inputs(field.name))
    )
