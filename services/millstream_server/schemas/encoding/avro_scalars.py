"""Converts JSON's scalars to Avro's underlying types. Only ``float`` and ``double`` are rounded.

Each function raises ValueError.
"""

import base64
import math
import re
import struct
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from millstream.shared.avro.logical_types import (
    FRACTION_DIGITS,
    INSTANTS,
    LOCAL_TIMESTAMPS,
    TIMES_OF_DAY,
    logical_type,
)
from millstream_server.schemas.encoding.json_values import shown

_Schema = Mapping[str, Any]

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_BITS = {"int": 32, "long": 64}
_TIME = re.compile(r"(\d\d:\d\d(?::\d\d)?)(?:(?<=:\d\d:\d\d)[.,](\d{1,30}))?", re.ASCII)
_TIMESTAMP = re.compile(
    rf"(\d{{4}}-\d\d-\d\d)[T ]{_TIME.pattern}(Z|[+-]\d\d(?::?\d\d)?)?", re.ASCII | re.IGNORECASE
)
_DECIMAL = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d{1,6})?", re.ASCII)
_NOT_FINITE = ("NaN", "Infinity", "-Infinity")


def scalar_of(value: Any, schema: _Schema) -> Any:
    """Convert a value to a type that is not a record, an array, a map or a union."""
    kind = schema["type"]
    convert = _LOGICAL.get(logical_type(schema))
    # Times can also be given as the number that is stored.
    if convert is None or (kind in _BITS and type(value) is int):
        return _PLAIN[kind](value, schema)
    converted = convert(value, schema)
    return _integer(converted, schema) if kind in _BITS else converted


def _unexpected(wanted: str, value: Any) -> ValueError:
    return ValueError(f"expected {wanted}, not {shown(value)}")


def _exactly(kind: type, wanted: str) -> Callable[[Any, _Schema], Any]:
    def check(value: Any, _: _Schema) -> Any:
        if not isinstance(value, kind):
            raise _unexpected(wanted, value)
        return value

    return check


def _integer(value: Any, schema: _Schema) -> int:
    # Data frames write 7 as 7.0. A larger such number has probably been rounded already.
    if type(value) is Decimal and value.copy_abs() < 2**53 and value == int(value):
        value = int(value)
    if type(value) is not int:
        raise _unexpected("a whole number", value)
    limit = 1 << (_BITS[schema["type"]] - 1)
    if not -limit <= value < limit:
        raise ValueError(f"{shown(value)} is out of range for the type {schema['type']}")
    return value


def _float(value: Any, schema: _Schema) -> float:
    if value in _NOT_FINITE:
        return float(value)
    if type(value) not in (int, Decimal):
        raise _unexpected("a number", value)
    try:
        number = float(value)
        struct.pack("<f" if schema["type"] == "float" else "<d", number)
    except OverflowError:
        number = math.inf
    if math.isinf(number):
        raise ValueError(f"{shown(value)} is out of range for the type {schema['type']}")
    return number


def _bytes(value: Any, schema: _Schema) -> bytes:
    try:
        data = base64.b64decode(value, validate=True)
    except TypeError, ValueError:
        raise _unexpected("bytes in Base64", value) from None
    if schema["type"] == "fixed" and len(data) != schema["size"]:
        raise ValueError(f"expected {schema['size']} bytes in Base64, not {len(data)}")
    return data


def _symbol(value: Any, schema: _Schema) -> Any:
    if value not in schema["symbols"]:
        raise _unexpected(f"one of {', '.join(schema['symbols'])}", value)
    return value


def _decimal(value: Any, schema: _Schema) -> bytes:
    if not (type(value) in (int, Decimal) or (type(value) is str and _DECIMAL.fullmatch(value))):
        raise _unexpected("a decimal number", value)
    precision, scale = schema["precision"], schema.get("scale", 0)
    # Decimal's own arithmetic would round to 28 digits.
    is_negative, digits, exponent = Decimal(value).as_tuple()
    significant = "".join(map(str, digits)).rstrip("0")
    zeros = int(exponent) + len(digits) - len(significant) + scale if significant else 0
    if zeros < 0:
        raise ValueError(f"{shown(value)} has more than {scale} decimal places")
    if len(significant) + zeros > precision:
        raise ValueError(
            f"{shown(value)} has more than {precision - scale} digits before the point"
        )
    unscaled: int = int(significant or 0) * 10**zeros * (-1 if is_negative else 1)
    size = schema["size"] if schema["type"] == "fixed" else unscaled.bit_length() // 8 + 1
    return unscaled.to_bytes(size, "big", signed=True)


def _big_decimal(value: Any, _: _Schema) -> bytes:
    # As plain bytes, a number such as "1234" would pass for Base64.
    raise ValueError("the logical type big-decimal cannot be written from JSON")


def _uuid(value: Any, schema: _Schema) -> str | bytes:
    try:
        parsed = UUID(value)
    except AttributeError, TypeError, ValueError:
        raise _unexpected("a UUID", value) from None
    return parsed.bytes if schema["type"] == "fixed" else str(parsed)


def _date(value: Any, _: _Schema) -> int:
    try:
        return (date.fromisoformat(value) - _EPOCH.date()).days
    except TypeError, ValueError:
        raise _unexpected('a date such as "2025-01-31"', value) from None


def _time(value: Any, schema: _Schema) -> int:
    clock, fraction = _groups(_TIME, value) or ("", "")
    try:
        parsed = time.fromisoformat(clock)
    except ValueError:
        raise _unexpected('a time such as "12:30:00"', value) from None
    return _in_unit(parsed.hour * 3600 + parsed.minute * 60 + parsed.second, fraction, schema)


def _timestamp(value: Any, schema: _Schema) -> int:
    is_local = schema["logicalType"] in LOCAL_TIMESTAMPS
    day, clock, fraction, zone = _groups(_TIMESTAMP, value) or ("", "", "", "")
    try:
        parsed = datetime.fromisoformat(f"{day}T{clock}{zone.upper() or 'Z'}")
    except ValueError:
        example = "2025-01-31T12:30:00" + ("" if is_local else "Z")
        raise _unexpected(f'a time such as "{example}"', value) from None
    if zone and is_local:
        raise ValueError(f"{shown(value)} has a time zone, but the field is a local time")
    if not (zone or is_local):
        raise ValueError(f"{shown(value)} has no time zone; add Z or an offset such as +01:00")
    return _in_unit((parsed - _EPOCH) // timedelta(seconds=1), fraction, schema)


def _groups(pattern: re.Pattern[str], value: Any) -> tuple[str, ...]:
    match = pattern.fullmatch(value) if isinstance(value, str) else None
    return match.groups("") if match else ()


def _in_unit(seconds: int, fraction: str, schema: _Schema) -> int:
    digits = FRACTION_DIGITS[schema["logicalType"]]
    if fraction[digits:].strip("0"):
        raise ValueError(f"{schema['logicalType']} holds only {digits} digits after the seconds")
    per_second: int = 10**digits
    return seconds * per_second + int(fraction[:digits].ljust(digits, "0"))


_PLAIN: dict[str, Callable[[Any, _Schema], Any]] = {
    "null": _exactly(type(None), "null"),
    "boolean": _exactly(bool, "true or false"),
    "string": _exactly(str, "a string"),
    "int": _integer,
    "long": _integer,
    "float": _float,
    "double": _float,
    "bytes": _bytes,
    "fixed": _bytes,
    "enum": _symbol,
}
_LOGICAL: dict[str | None, Callable[[Any, _Schema], Any]] = {
    "decimal": _decimal,
    "big-decimal": _big_decimal,
    "uuid": _uuid,
    "date": _date,
    **dict.fromkeys(TIMES_OF_DAY, _time),
    **dict.fromkeys(INSTANTS | LOCAL_TIMESTAMPS, _timestamp),
}
