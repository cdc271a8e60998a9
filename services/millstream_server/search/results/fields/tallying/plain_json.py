"""Finds the lines that are JSON objects with all their fields as members.

Such lines can be decoded in bulk. ``{"status":200,"message":"paid"}`` is one of them. In contrast,
``{"message":"paid status=200"}`` has the field ``status`` within its message, and Docker's
``{"log":...,"stream":...}`` wraps another line, so these two need the parser.
"""

from collections.abc import Iterator, Sequence
from itertools import compress, count
from typing import Any

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.parsing.members.flat import MISSING
from millstream_server.logs.columns.parsing.members.json_decoding import decode_objects
from millstream_server.logs.columns.parsing.members.json_objects import JsonObjects
from millstream_server.logs.line.layers import KEYED_ROWS, MESSAGE_KEYS, texts_with_layers

# The signs of pairs, JSON, stack traces and invisible characters.
_FIELD_SIGNS = "={\r\n\ufeff"


def single_layer_objects(values: Sequence[bytes]) -> Iterator[tuple[JsonObjects, list[int]]]:
    """Yield the objects and the indexes of the lines whose message supplies no field at all, and
    is shown unchanged. Lines with rare keys come separately."""
    objects, indexes = decode_objects(values)
    yield _single_layers(objects, indexes)
    if 0 < len(indexes) < len(values):
        others = np.delete(np.arange(len(values)), indexes)
        lines = [values[index] for index in others.tolist()]
        objects, indexes = decode_objects(lines, as_dicts=True)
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
