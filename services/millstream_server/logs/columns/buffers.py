"""Converts between Arrow arrays and their buffers, without touching single records.

``pa.array`` and ``to_numpy`` would import pandas if it is installed, which delays a worker's start.
"""

from collections.abc import Sequence
from io import BytesIO
from itertools import repeat
from operator import is_
from types import ModuleType
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import Booleans

Numbers = NDArray[np.integer[Any]]


class Strings(NamedTuple):
    """Byte strings. Item ``i`` is ``data[bounds[i] : bounds[i + 1]]``, which is empty if null."""

    bounds: Numbers
    data: memoryview
    # None if no item is null.
    is_null: Booleans | None


class Headers(NamedTuple):
    """Headers. Those of record ``i`` are the items from ``bounds[i]`` to ``bounds[i + 1]``."""

    bounds: Numbers
    names: Strings
    values: Strings


def kernels() -> ModuleType:
    """Return ``pyarrow.compute``. Loading it would delay the scans that find only a few lines."""
    import pyarrow.compute

    module: ModuleType = pyarrow.compute
    return module


def numbers_of(array: pa.Array) -> Numbers:
    """Return a view of signed integers or timestamps. A null has an arbitrary value."""
    numbers = np.frombuffer(
        array.buffers()[1], f"i{array.type.bit_width // 8}", array.offset + len(array)
    )
    return numbers[array.offset :]


def flags_of(array: pa.Array) -> Booleans:
    """Return the values of a boolean array without nulls."""
    return _bits(array, array.buffers()[1])


def nulls_of(array: pa.Array) -> Booleans | None:
    """Return which items are null, or None if no item is."""
    return ~_bits(array, array.buffers()[0]) if array.null_count else None


def strings_of(array: pa.Array) -> Strings:
    """Return a view of a binary array."""
    return Strings(_bounds(array), memoryview(array.buffers()[2] or b""), nulls_of(array))


def headers_of(array: pa.Array) -> Headers:
    """Return a view of a column of headers."""
    items = array.values
    return Headers(_bounds(array), strings_of(items.field(0)), strings_of(items.field(1)))


def number_array(numbers: Numbers, kind: pa.DataType, is_null: Booleans | None = None) -> pa.Array:
    """Return an array of signed integers or timestamps."""
    data = pa.py_buffer(np.ascontiguousarray(numbers, f"i{kind.bit_width // 8}"))
    return pa.Array.from_buffers(kind, len(numbers), [_validity(is_null), data])


def flag_array(flags: Booleans) -> pa.Array:
    """Return a boolean array."""
    return pa.Array.from_buffers(pa.bool_(), len(flags), [None, _bitmap(flags)])


def string_array(strings: Strings) -> pa.Array:
    """Return a binary array."""
    bounds = pa.py_buffer(strings.bounds.astype(np.int32))
    buffers = [_validity(strings.is_null), bounds, pa.py_buffer(strings.data)]
    return pa.Array.from_buffers(pa.binary(), len(strings.bounds) - 1, buffers)


def binary_array(items: Sequence[bytes | None]) -> pa.Array:
    """Return a binary array of Python's byte strings."""
    is_null = None if all(items) else np.frombuffer(bytes(map(is_, items, repeat(None))), bool)
    present: Sequence[Any] = items if is_null is None else [item or b"" for item in items]
    bounds = np.zeros(len(items) + 1, np.int64)
    np.fromiter(map(len, present), np.int64, len(items)).cumsum(out=bounds[1:])
    return string_array(Strings(bounds, memoryview(b"".join(present)), is_null))


def listed[Null: (bytes, None)](array: pa.Array, null: Null) -> list[bytes | Null]:
    """Return the items of a binary array, with ``null`` for each null. ``to_pylist`` is several
    times slower in older versions of pyarrow."""
    return items_of(strings_of(array), 0, len(array), null)


def items_of[Null: (bytes, None)](
    strings: Strings, start: int, end: int, null: Null
) -> list[bytes | Null]:
    """Return a range of items, with ``null`` for each null."""
    bounds = strings.bounds[start : end + 1]
    read = BytesIO(strings.data[bounds[0] : bounds[-1]]).read
    items: list[bytes | Null] = list(map(read, (bounds[1:] - bounds[:-1]).tolist()))
    if strings.is_null is not None:
        for index in np.flatnonzero(strings.is_null[start:end]).tolist():
            items[index] = null
    return items


def items_at(strings: Strings, indexes: Numbers) -> list[bytes | None]:
    """Return some items, with None for each null."""
    bounds, data, is_null = strings
    ranges = zip(bounds[indexes].tolist(), bounds[indexes + 1].tolist(), strict=True)
    items: list[bytes | None] = [data[start:end].tobytes() for start, end in ranges]
    if is_null is not None:
        for index in np.flatnonzero(is_null[indexes]).tolist():
            items[index] = None
    return items


def taken(array: pa.Array, indexes: Numbers) -> pa.Array:
    """Return a copy of some items."""
    return array.take(number_array(indexes, pa.int64()))


def joined_items(array: pa.Array, separator: bytes) -> memoryview:
    """Join the items of a binary array, of which the nulls count as empty."""
    items = string_array(strings_of(array)._replace(is_null=None))
    whole = pa.ListArray.from_arrays(number_array(np.array([0, len(items)]), pa.int32()), items)
    bounds, data, _ = strings_of(kernels().binary_join(whole, binary_array([separator])))
    return data[: bounds[1]]


def slice_codes(data: memoryview, starts: Numbers, ends: Numbers) -> tuple[Numbers, pa.Array]:
    """Return a code for each of some ascending slices, and the distinct slices."""
    if not len(starts):
        return starts, binary_array([])
    # The gaps between the slices become null items, so that nothing is copied.
    bounds = np.empty(2 * len(starts), np.int32)
    bounds[::2] = starts
    bounds[1::2] = ends
    validity = bytes([0b01010101]) * (len(bounds) // 8 + 1)
    buffers = [pa.py_buffer(each) for each in (validity, bounds, data)]
    encoded = pa.Array.from_buffers(pa.binary(), len(bounds) - 1, buffers).dictionary_encode()
    return numbers_of(encoded.indices)[::2], encoded.dictionary


def header_array(headers: Headers, kind: pa.DataType) -> pa.Array:
    """Return a column of headers with binary names and values."""
    fields = [string_array(headers.names), string_array(headers.values)]
    items = pa.Array.from_buffers(kind.value_type, len(fields[0]), [None], children=fields)
    bounds = pa.py_buffer(headers.bounds.astype(np.int32))
    return pa.Array.from_buffers(kind, len(headers.bounds) - 1, [None, bounds], children=[items])


def _bounds(array: pa.Array) -> Numbers:
    if not len(array):
        return np.zeros(1, np.int32)
    return np.frombuffer(array.buffers()[1], np.int32, len(array) + 1, 4 * array.offset)


def _bits(array: pa.Array, buffer: pa.Buffer) -> Booleans:
    bits = np.unpackbits(np.frombuffer(buffer, np.uint8), bitorder="little")
    return bits[array.offset : array.offset + len(array)].view(np.bool_)


def _bitmap(flags: Booleans) -> pa.Buffer:
    return pa.py_buffer(np.packbits(flags, bitorder="little"))


def _validity(is_null: Booleans | None) -> pa.Buffer | None:
    return None if is_null is None else _bitmap(~is_null)
