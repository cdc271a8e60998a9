"""Converts whole arrays of Avro's primitive values to their logical types."""

from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from millstream.shared.avro.logical_types import INSTANTS, LOCAL_TIMESTAMPS, logical_type
from millstream.shared.avro.schemas import Node
from millstream.shared.tables import shapes
from millstream.shared.tables.shapes import Array, Scalar

_DECIMAL_BYTES = 16
# Printing a number takes quadratic time.
_LARGE_DECIMAL_BYTES_MAX = 1_000
_UUID = "^[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}$"
_PRIMITIVES = {
    "null": shapes.NULL,
    "boolean": shapes.BOOLEAN,
    "int": shapes.INT,
    "long": shapes.LONG,
    "float": shapes.FLOAT,
    "double": shapes.DOUBLE,
    "string": shapes.TEXT,
    "bytes": shapes.BYTES,
    "fixed": shapes.BYTES,
}
_UNITS = {3: "ms", 6: "us", 9: "ns"}
_TIMES = {
    "date": pa.date32(),
    "time-millis": pa.time32("ms"),
    "time-micros": pa.time64("us"),
    **{name: pa.timestamp(_UNITS[digits], "UTC") for name, digits in INSTANTS.items()},
    **{name: pa.timestamp(_UNITS[digits]) for name, digits in LOCAL_TIMESTAMPS.items()},
}


def stored_type(node: Node) -> Any:
    """Return the type of the arrays that the conversion takes. An int may be out of range."""
    kind: str = node["type"]
    return _PRIMITIVES[{"int": "long", "enum": "string"}.get(kind, kind)].type


def conversion(node: Node) -> tuple[Scalar, Callable[[Array], Array]]:
    """Return the shape of a type without parts, and the function that converts its arrays."""
    kind, logical = node["type"], logical_type(node)
    if kind == "enum":
        symbols = pa.array(node["symbols"], pa.string())
        return shapes.ENUM, lambda array: pa.DictionaryArray.from_arrays(
            pc.index_in(array, symbols), symbols
        )
    plain = _PRIMITIVES[kind]
    if logical in _TIMES:
        time = _TIMES[logical]
        return Scalar(time), lambda array: array.cast(plain.type).cast(time)
    if logical == "uuid" and kind == "string":
        return shapes.UUID, uuids_of
    if logical == "uuid":
        return shapes.UUID, lambda array: pa.uuid().wrap_array(array.cast(pa.binary(16)))
    if logical == "decimal":
        precision, scale = node["precision"], node.get("scale", 0)
        if precision > shapes.DIGITS_MAX:
            numbers = shapes.Numbers(precision - scale, scale, fit_long=False, fit_double=False)
            return Scalar(pa.string(), numbers=numbers), partial(_large_decimals, scale=scale)
        exact = pa.decimal128(precision, scale)
        return Scalar(exact), partial(_decimals, kind=exact, node=node)
    if plain == shapes.BYTES:
        return plain, lambda array: array.view(pa.binary())
    return plain, lambda array: array.cast(plain.type)


def uuids_of(texts: Array) -> Array:
    """Parse UUIDs. Raises ValueError."""
    if not pc.all(pc.match_substring_regex(texts, _UUID), min_count=0).as_py():
        raise ValueError("one of its UUIDs is malformed")
    digits = pc.replace_substring(texts, "-", "").fill_null("0" * 32)
    data = bytes.fromhex(_data(digits)[1].tobytes().decode())
    return pa.uuid().wrap_array(_fixed_width(pa.binary(16), data, texts))


def decimal_text(data: bytes, scale: int) -> str:
    """Return a decimal in two's complement as text with all its digits. Raises ValueError."""
    if len(data) > _LARGE_DECIMAL_BYTES_MAX or abs(scale) > _LARGE_DECIMAL_BYTES_MAX:
        raise ValueError("one of its decimals has thousands of digits")
    return format(Decimal(f"{int.from_bytes(data, signed=True)}e{-scale}"), "f")


def _large_decimals(array: Array, scale: int) -> Array:
    values = array.view(pa.binary()).to_pylist()
    return pa.array([None if one is None else decimal_text(one, scale) for one in values], "string")


def _decimals(array: Array, kind: Any, node: Node) -> Array:
    """Reverse the bytes of each number, and extend its sign. Avro does not enforce a precision.
    A number that exceeds it raises that of ``node``, so that the next conversion can hold it."""
    offsets, data = _data(array)
    sizes = np.diff(offsets)
    numbers = np.zeros((len(array), _DECIMAL_BYTES), np.uint8)
    for size in np.unique(sizes[sizes > 0]).tolist():
        rows = np.flatnonzero(sizes == size)
        written = data[offsets[rows, None] + np.arange(size - 1, -1, -1)]
        sign = (written[:, min(size, _DECIMAL_BYTES) - 1, None] >> 7) * np.uint8(255)
        if (written[:, _DECIMAL_BYTES:] != sign).any():
            if size <= _LARGE_DECIMAL_BYTES_MAX:
                node["precision"] = shapes.DIGITS_MAX + 1
            raise ValueError("one of its decimals has more digits than its schema allows")
        numbers[rows, :size] = written[:, :_DECIMAL_BYTES]
        numbers[rows, size:] = sign
    decimals = _fixed_width(kind, numbers, array)
    for extreme in pc.min_max(decimals.view(pa.decimal128(shapes.DIGITS_MAX))).values():
        if extreme.is_valid:
            digits = len(extreme.cast(pa.string()).as_py().removeprefix("-"))
            node["precision"] = max(node["precision"], digits)
    return decimals


def _data(array: Array) -> tuple[Any, Any]:
    """Return the offsets and the bytes of an array of strings."""
    if not len(array):
        return np.zeros(1, np.int32), np.zeros(0, np.uint8)
    _, ends, data = array.buffers()
    offsets = np.frombuffer(ends, np.int32, len(array) + 1, 4 * array.offset)
    return offsets - offsets[0], np.frombuffer(data or b"", np.uint8)[offsets[0] : offsets[-1]]


def _fixed_width(kind: Any, data: Any, like: Array) -> Array:
    validity = like.is_valid().to_numpy(zero_copy_only=False)
    buffers = [pa.py_buffer(np.packbits(validity, bitorder="little")), pa.py_buffer(data)]
    return pa.Array.from_buffers(kind, len(like), buffers)
