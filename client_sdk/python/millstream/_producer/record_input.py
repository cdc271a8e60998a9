"""Checks and converts the keys, values, headers and timestamps that applications pass."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from millstream._client.moments import Time, epoch_ms
from millstream._errors import InvalidRequestError
from millstream._producer.batch import RECORD_OVERHEAD_BYTES
from millstream.record.columns import RecordHeaders

# Brokers have the same limit. A timestamp after the year 5000 is a mistake.
_TIMESTAMP_MS_MAX = 100_000_000_000_000


class RecordDetails(NamedTuple):
    """The checked headers and timestamps of a ``send_many``. Each list has one item per record."""

    headers: list[RecordHeaders]
    # The bytes that the headers take in a batch.
    header_sizes: list[int]
    # None stands for the current time.
    timestamps_ms: list[int] | None


def checked_timestamp(moment: Time) -> int:
    """Return the milliseconds of a valid timestamp. Raises InvalidRequestError."""
    timestamp_ms = moment if type(moment) is int else epoch_ms("timestamp_ms", moment)
    if not 0 <= timestamp_ms <= _TIMESTAMP_MS_MAX:
        raise InvalidRequestError(
            f"timestamp_ms must be milliseconds since the Unix epoch or a datetime, not {moment!r}"
        )
    return timestamp_ms


def as_bytes(item: Any, name: str) -> bytes:
    """Convert a key or value to bytes. Strings are encoded as UTF-8, and buffers are copied.

    Raises InvalidRequestError for any other type.
    """
    if isinstance(item, str):
        return item.encode()
    if isinstance(item, bytes | bytearray | memoryview):
        return bytes(item)
    typed = ', or send to a Topic("name", Class)' if name == "value" else ""
    raise InvalidRequestError(
        f"the {name} must be bytes, str or None, not {type(item).__name__}; set {name}_serializer "
        f"to send other objects{typed}"
    )


def as_headers(headers: Mapping[str, Any] | Iterable[tuple[str, Any]]) -> RecordHeaders:
    """Headers as pairs of a name and bytes or None. Raises InvalidRequestError."""
    pairs = headers.items() if isinstance(headers, Mapping) else headers
    out = []
    try:
        for name, value in pairs:
            if not isinstance(name, str):
                raise InvalidRequestError(f"a header's name must be a string, not {name!r}")
            out.append((name, None if value is None else as_bytes(value, "header")))
    except TypeError, ValueError:
        raise InvalidRequestError(
            "headers must be a mapping, or pairs of a name and a value"
        ) from None
    return out


def reusable(headers: Any) -> Any:
    """Return headers that can be read again, for an append that may be retried."""
    return list(headers) if hasattr(headers, "__next__") else headers


def headers_overhead(pairs: RecordHeaders) -> int:
    """Bytes that a record's headers take in a batch besides their names and values."""
    return 4 + 8 * len(pairs)


def headers_bytes(pairs: RecordHeaders) -> int:
    """Bytes that a record's headers take in a batch."""
    return headers_overhead(pairs) + sum(
        len(name.encode()) + (len(value) if value else 0) for name, value in pairs
    )


def sized(value: Any, key: Any) -> tuple[bytes | None, bytes | None, int]:
    """Value and key as bytes or None, and the bytes they take in a batch."""
    size = RECORD_OVERHEAD_BYTES
    if value is not None:
        if type(value) is not bytes:
            value = as_bytes(value, "value")
        size += len(value)
    if key is not None:
        if type(key) is not bytes:
            key = as_bytes(key, "key")
        size += len(key)
    return value, key, size


def listed(items: Any) -> Any:
    """Convert a column of a data frame library to a list, using the library's own method."""
    if hasattr(items, "cast") and str(getattr(items, "type", "")) in ("string", "large_string"):
        items = items.cast("binary" if str(items.type) == "string" else "large_binary")
    for method in ("to_pylist", "to_list", "tolist"):  # Arrow; Polars and pandas; NumPy
        if hasattr(items, method):
            return getattr(items, method)()
    return items


def check_many(
    values: Sequence[Any], keys: Sequence[Any] | None
) -> tuple[list[bytes | None], list[bytes | None] | None]:
    """Convert the values and keys of a ``send_many`` to bytes. Raises InvalidRequestError."""
    if keys is not None and len(keys) != len(values):
        raise InvalidRequestError(f"got {len(keys)} keys for {len(values)} values")
    return _column(values, "value"), None if keys is None else _column(keys, "key")


def check_details(count: int, headers: Any, timestamps_ms: Any) -> RecordDetails | None:
    """Convert the headers and timestamps of ``count`` records, or return None if there are neither.

    Raises InvalidRequestError.
    """
    if headers is None and timestamps_ms is None:
        return None
    if timestamps_ms is not None:
        timestamps_ms = _timestamp_column(_one_per_record(timestamps_ms, count, "timestamps_ms"))
    if headers is None:
        return RecordDetails([()] * count, [0] * count, timestamps_ms)
    headers = _one_per_record(headers, count, "headers")
    # Records often share one object, which is then converted only once.
    identities = list(map(id, headers))
    distinct = dict(zip(identities, headers, strict=True))
    converted = {identity: _headers_of_record(given) for identity, given in distinct.items()}
    sizes = {
        identity: headers_bytes(pairs) if pairs else 0 for identity, pairs in converted.items()
    }
    return RecordDetails(
        list(map(converted.__getitem__, identities)),
        list(map(sizes.__getitem__, identities)),
        timestamps_ms,
    )


def _one_per_record(items: Any, count: int, name: str) -> list[Any]:
    items = listed(items)
    if not isinstance(items, Sequence) or isinstance(items, str | bytes):
        raise InvalidRequestError(
            f"{name} must be a list with one item for each value, not {type(items).__name__}"
        )
    if len(items) != count:
        raise InvalidRequestError(f"got {len(items)} {name} for {count} values")
    return list(items)


def _headers_of_record(headers: Any) -> RecordHeaders:
    if not headers:
        return ()
    if isinstance(headers, Sequence) and isinstance(headers[0], str):
        raise InvalidRequestError("headers must have a mapping or a list of pairs for each value")
    return as_headers(headers)


def _timestamp_column(items: list[Any]) -> list[int]:
    if set(map(type, items)) == {int}:
        checked_timestamp(min(items))
        checked_timestamp(max(items))
        return items
    return list(map(checked_timestamp, items))


def _column(items: Any, name: str) -> list[bytes | None]:
    if not isinstance(items, list | tuple):
        items = list(listed(items))  # An iterator can be read only once.
    kinds = set(map(type, items))
    if kinds <= {bytes, type(None)}:
        return items if isinstance(items, list) else list(items)
    return [
        item if item is None or item.__class__ is bytes else as_bytes(item, name) for item in items
    ]
