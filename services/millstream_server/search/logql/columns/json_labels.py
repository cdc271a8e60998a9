"""Runs ``| json`` on many lines, for one label at a time. Each path is read as a column."""

from collections.abc import Iterator
from typing import Any

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    identical_to,
    objects_of,
)
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.fields.bulk.members.json_decoding import decode_objects
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.members.label_members import (
    label_members,
    may_have_too_many_labels,
)
from millstream_server.logs.fields.parsing.json_object import JsonNumber
from millstream_server.search.logql.columns.label_values import LabelValues
from millstream_server.search.logql.syntax import tree

# These include all characters that `str.lstrip` removes.
_INDENT = r"^[\x00- \x{80}-\x{10ffff}]*"
_NEGATIVE_ZERO = r":\s*-0\s*[,}]"
_SCALARS = frozenset((str, int, JsonNumber, bool))
_CONTAINERS = frozenset((dict, list))
_NO_MEMBERS: dict[str, Any] = {}


class JsonLabels:
    """The labels that one stage extracts from some lines."""

    def __init__(self, stage: tree.Json, lines: TextColumn) -> None:
        self._stage = stage
        self._line_count = len(lines)
        starts = r"[{\[]" if stage.extractions else r"\{"
        may_be_json = lines.starting_with(b"{")
        may_be_json |= lines.matching(_INDENT + starts, among=~may_be_json)
        #: The lines that get an error.
        self.has_failed: Booleans = ~may_be_json
        is_usual = lines.starting_with(b"{")
        if stage.extractions:  # Such a stage keeps the spelling of a number.
            is_usual &= ~lines.matching(_NEGATIVE_ZERO, among=is_usual)
        else:
            is_usual &= ~may_have_too_many_labels(lines.array, is_usual)
        self._objects, indexes = decode_objects(lines.only(is_usual).encoded())
        self._rows = np.flatnonzero(is_usual)[indexes]
        #: The lines that only ``Pipeline.process`` can read.
        self.is_unsure: Booleans = may_be_json
        self.is_unsure[self._rows] = False

    def values(self, name: str) -> LabelValues:
        """Return one label."""
        found = LabelValues.missing(len(self._rows))
        columns: Iterator[LabelValues]
        if self._stage.extractions:
            paths = [path for label, path in self._stage.extractions if label == name]
            columns = map(self._values_at, paths)
        else:
            columns = _flattened(self._objects, name)
        for texts, is_unsure in columns:
            has_text = booleans_of(texts)
            # The order of the members decides between two values.
            found.is_unsure[is_unsure | (has_text & booleans_of(found.texts))] = True
            found.texts[has_text] = texts[has_text]
        values = LabelValues.missing(self._line_count)
        values.texts[self._rows] = found.texts
        values.is_unsure[self._rows] = found.is_unsure
        return values

    def _values_at(self, path: tuple[str | int, ...]) -> LabelValues:
        objects = self._objects
        is_unsure = np.zeros(len(self._rows), bool)
        members: list[Any] = []
        for step in path:
            members = objects.values(step) if isinstance(step, str) else [None] * len(is_unsure)
            is_unsure |= identical_to(list(map(type, members)), list)
            objects = _objects_among(members)
        is_unsure |= booleans_of(map(_CONTAINERS.__contains__, map(type, members)))
        return LabelValues(_texts_of(members), is_unsure)


def _flattened(objects: JsonObjects, name: str) -> Iterator[LabelValues]:
    """Yield the values of each path that gives a label this name."""
    for label, path, holders in label_members(objects, [name]):
        if label == name:
            texts = _texts_of(holders.values(path[-1]))
            yield LabelValues(texts, np.zeros(len(texts), bool))


def _objects_among(members: list[Any]) -> JsonObjects:
    objects = objects_of(members, len(members))
    objects[~identical_to(list(map(type, members)), dict)] = _NO_MEMBERS
    return JsonObjects(objects.tolist())


def _texts_of(members: list[Any]) -> Objects:
    """Return strings, numbers and booleans as texts, and an empty text for any other member."""
    types = list(map(type, members))
    texts = objects_of(members, len(members))
    texts[~booleans_of(map(_SCALARS.__contains__, types))] = ""
    texts = objects_of(map(str, texts), len(texts))
    is_boolean = identical_to(types, bool)
    texts[is_boolean] = objects_of(map(str.lower, texts[is_boolean]), int(is_boolean.sum()))
    return texts
