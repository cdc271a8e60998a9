"""Builds the function that checks an object, and converts it to Avro's primitive values."""

from collections.abc import Mapping, Sequence, Set
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from operator import attrgetter, itemgetter
from types import NoneType
from typing import Any
from uuid import UUID

from millstream._typed.codecs.avro.scalars import (
    Convert,
    Rejected,
    key_writer,
    scalar_writer,
    wrong_type,
)
from millstream._typed.codecs.avro.schema import stored_field
from millstream._typed.codecs.avro.shapes import (
    NULL,
    ArrayShape,
    DecimalShape,
    Kind,
    MapShape,
    RecordShape,
    Scalar,
    Shape,
    UnionShape,
    branch_name,
    branches_of,
    describe,
)

_CLASSES: dict[Kind, type[Any]] = {
    Kind.NULL: NoneType,
    Kind.BOOL: bool,
    Kind.INT: int,
    Kind.FLOAT: float,
    Kind.STR: str,
    Kind.BYTES: bytes,
    Kind.UUID: UUID,
    Kind.DATE: date,
    Kind.TIME: time,
    Kind.INSTANT: datetime,
    Kind.NAIVE_DATETIME: datetime,
    Kind.DURATION: timedelta,
}


def writer_of(root: RecordShape) -> Convert:
    """Return the function for a class. It raises Rejected."""
    return _Writers().of(root)


class _Writers:
    def __init__(self) -> None:
        self._records: dict[RecordShape, Convert] = {}

    def of(self, shape: Shape) -> Convert:
        match shape:
            case RecordShape():
                return self._records.get(shape) or self._record(shape)
            case ArrayShape():
                return self._array(shape)
            case MapShape():
                return self._map(shape)
            case UnionShape():
                return self._union(shape)
        return scalar_writer(shape)

    def _record(self, shape: RecordShape) -> Convert:
        cls, loss, may_have_extras = shape.cls, shape.loss, shape.may_have_extras
        fields: list[tuple[str, Convert, Convert]] = []
        attributes = {field.name: field.attribute for field in shape.fields}

        def write(value: Any) -> dict[str, Any]:
            if type(value) is not cls or may_have_extras:
                if not isinstance(value, cls):
                    raise wrong_type(value, cls.__qualname__)
                if (lost := loss(value)) is not None:
                    raise Rejected(lost)
            datum = {}
            for name, get, convert in fields:
                try:
                    datum[name] = convert(get(value))
                except Rejected as error:
                    error.path = f".{attributes[name]}{error.path}"
                    raise
            return datum

        self._records[shape] = write
        for field in shape.fields:
            place, stored = field.attribute, stored_field(field)[0]
            get: Convert = itemgetter(place) if isinstance(place, int) else attrgetter(place)
            # The null that stands for a computed default is not a value of the field.
            is_widened = NULL in branches_of(stored) and NULL not in branches_of(field.shape)
            convert = self._union(field.shape) if is_widened else self.of(stored)
            fields.append((field.name, get, convert))
        return write

    def _array(self, shape: ArrayShape) -> Convert:
        cls, convert = shape.cls, self.of(shape.items)
        is_set = issubclass(cls, Set)

        def write(value: Any) -> list[Any]:
            if type(value) is not cls and (
                not isinstance(value, Sequence | Set) or isinstance(value, str | bytes | bytearray)
            ):
                raise wrong_type(value, cls.__name__)
            datum: list[Any] = []
            try:
                for item in value:
                    datum.append(convert(item))  # noqa: PERF401 - the error needs the index
            except Rejected as error:
                error.path = f"[{len(datum)}]{error.path}"
                raise
            if is_set:  # Equal sets may iterate in different orders.
                datum.sort(key=repr)
            return datum

        return write

    def _map(self, shape: MapShape) -> Convert:
        text_of, convert = key_writer(shape.keys), self.of(shape.values)

        def write(value: Any) -> dict[str, Any]:
            if type(value) is not dict and not isinstance(value, Mapping):
                raise wrong_type(value, "dict")
            try:
                return {text_of(key): convert(item) for key, item in value.items()}
            except Rejected as error:
                error.path = f"[…]{error.path}"
                raise

        return write

    def _union(self, shape: Shape) -> Convert:
        """Name each value's branch. fastavro would choose the first one that can hold its data."""
        branches = [(_class_of(one), branch_name(one), self.of(one)) for one in branches_of(shape)]
        by_class: dict[type[Any], list[tuple[str, Convert]]] = {}
        for cls, name, convert in branches:
            by_class.setdefault(cls, []).append((name, convert))
        # For a subclass, or an int as a float. A subclass is tried before its base.
        others = [one[1:] for one in sorted(branches, key=lambda one: -len(one[0].__mro__))]
        is_optional = len([name for name, _ in others if name != "null"]) == 1

        def write(value: Any) -> tuple[str, Any]:
            exact, failure = by_class.get(type(value)), None
            for name, convert in exact or others:
                try:
                    return name, convert(value)
                except Rejected as error:
                    if exact or (is_optional and name != "null"):
                        failure = error
            raise failure or wrong_type(value, describe(shape))

        return write


def _class_of(shape: Shape) -> type[Any]:
    match shape:
        case Scalar(kind):
            return _CLASSES[kind]
        case DecimalShape():
            return Decimal
        case MapShape():
            return dict
    assert not isinstance(shape, UnionShape)
    return shape.cls
