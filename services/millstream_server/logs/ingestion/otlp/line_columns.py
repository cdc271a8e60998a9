"""Writes the same lines as ``lines.line_of``, for many records at once. Does no I/O.

Each field first becomes a column with its text in every line, such as ``"level": "ERROR", ``. The
text is empty in a line without the field, and the column is empty if no line has the field. The
columns are then joined. They span all scopes of a conversion, because a scope often has only a few
records.

The loops over records are calls of ``map`` with built-in functions, which run in C. Python code
runs only once per distinct value of a field that has few values, such as the severity.
"""

from binascii import hexlify
from collections.abc import Hashable, Iterable, Sequence
from itertools import chain, compress, count, repeat
from operator import add, attrgetter, floordiv, gt, mod, mul, not_
from typing import Any, TypeVar

import msgspec

from millstream_server.logs.ingestion.otlp import lines
from millstream_server.logs.ingestion.otlp.core_fields import (
    DERIVED_FROM,
    ResourceFields,
    derived_fields,
    json_texts,
    severity_fields,
)
from millstream_server.logs.ingestion.otlp.lines import LineScope
from millstream_server.logs.ingestion.otlp.log_records import RecordColumns

_encode = msgspec.json.encode
_level_of = attrgetter("level")
_original_of = attrgetter("original")

_Key = TypeVar("_Key", bound=Hashable)
_Value = TypeVar("_Value")


def lines_of(
    records: RecordColumns, scopes: Sequence[LineScope], counts: Sequence[int]
) -> list[bytes]:
    """Return the line of each record. ``counts`` has the number of records in each scope."""
    line_count = len(records.bodies)
    levels, severities = _severities(records)
    attributes, deriving = _attributes(records.attributes)
    core = _repeated([scope.origin.text for scope in scopes], counts)
    if deriving:
        origins = _repeated([scope.origin for scope in scopes], counts)
        _derive(core, deriving, origins, records.attributes)
    columns = [
        [b"{"] * line_count,
        _times(lines.TIME, times_or_observed_ns(records)),
        levels,
        _repeated([scope.fields.logger + lines.MESSAGE for scope in scopes], counts),
        _messages(records.bodies),
        core,
        attributes,
        severities,
        _optional(lines.EVENT_NAME, map(_encode, records.event_name), records.event_name),
        _ids(lines.TRACE_ID, records.trace_id),
        _ids(lines.SPAN_ID, records.span_id),
        _numbers(lines.TRACE_FLAGS, records.flags),
        _times(lines.OBSERVED_TIME, records.observed_time_unix_nano),
        _numbers(lines.DROPPED_COUNT, records.dropped_attributes_count),
        _repeated([scope.fields.details + b"}" for scope in scopes], counts),
    ]
    columns = list(filter(None, columns))
    joined = list(map(b"".join, zip(*columns, strict=True)))
    limits = [scope.line_bytes_max for scope in scopes]
    if max(map(len, joined)) > min(limits):
        is_too_large = list(map(gt, map(len, joined), _repeated(limits, counts)))
        for index in compress(count(), is_too_large):
            joined[index] = b"".join(column[index] for column in columns if column is not core)
    return joined


def times_or_observed_ns(records: RecordColumns) -> Sequence[int]:
    """Return the time of each record, or its observed time if it has no time."""
    times_ns = records.time_unix_nano
    observed_ns = records.observed_time_unix_nano
    if not any(times_ns):
        return observed_ns
    if not observed_ns or all(times_ns):
        return times_ns
    return list(map(add, times_ns, map(mul, observed_ns, map(not_, times_ns))))


def _repeated(values: Sequence[_Value], counts: Sequence[int]) -> list[_Value]:
    if len(values) == 1:
        return [values[0]] * counts[0]
    return list(chain.from_iterable(map(repeat, values, counts)))


def _looked_up(table: dict[_Key, _Value], keys: Iterable[_Key]) -> list[_Value]:
    return list(map(table.__getitem__, keys))


def _optional(template: bytes, arguments: Iterable[Any], is_set: Sequence[object]) -> list[bytes]:
    """Fill the template for each record, but return no text where ``is_set`` is false."""
    if not any(is_set):
        return []
    return _where(is_set, map(mod, repeat(template), arguments))


def _where(is_set: Sequence[object], texts: Iterable[bytes]) -> list[bytes]:
    # Multiplying a text by False makes it empty.
    return list(texts if all(is_set) else map(mul, texts, map(bool, is_set)))


def _ids(template: bytes, ids: Sequence[bytes]) -> list[bytes]:
    if not any(ids):
        return []
    return _optional(template, map(hexlify, ids), list(map(any, ids)))


def _numbers(template: bytes, numbers: Sequence[int]) -> list[bytes]:
    if not any(numbers):
        return []
    texts = {number: template % number if number else b"" for number in set(numbers)}
    return _looked_up(texts, numbers)


def _times(template: bytes, times_ns: Sequence[int]) -> list[bytes]:
    """Fill the template with each time, but return no text for the time 0."""
    if not any(times_ns):
        return []
    minutes = map(floordiv, times_ns, repeat(lines.NS_PER_MINUTE))
    templates = map(lines.minute_template, repeat(template), minutes)
    later_ns = map(mod, times_ns, repeat(lines.NS_PER_MINUTE))
    texts = map(mod, templates, map(divmod, later_ns, repeat(lines.NS_PER_SECOND)))
    return _where(times_ns, texts)


def _messages(bodies: list[object]) -> list[bytes]:
    are_strings = set(map(type, bodies)) == {str}
    return list(map(_encode, bodies) if are_strings else json_texts(bodies))


def _severities(records: RecordColumns) -> tuple[list[bytes], list[bytes]]:
    """Return the column of the level, and the column of the original severity."""
    texts = records.severity_text
    numbers = records.severity_number
    if not (any(texts) or any(numbers)):
        return [], []
    pairs = list(zip(texts or repeat(""), numbers or repeat(0), strict=False))
    fields = _looked_up({pair: severity_fields(*pair) for pair in set(pairs)}, pairs)
    return list(map(_level_of, fields)), list(map(_original_of, fields))


def _attributes(objects: list[dict[str, object]]) -> tuple[list[bytes], list[int]]:
    """Return the column of the attributes, and the indexes of the records for ``_derive``."""
    if not any(objects):
        return [], []
    identities = list(map(id, objects))
    by_identity = dict(zip(identities, objects, strict=True))
    distinct = list(by_identity.values())
    texts = _optional(lines.ATTRIBUTES, json_texts(distinct), distinct)
    column = _looked_up(dict(zip(by_identity, texts, strict=True)), identities)
    deriving = set(compress(by_identity, map(not_, map(DERIVED_FROM.isdisjoint, distinct))))
    if not deriving:
        return column, []
    return column, list(compress(count(), map(deriving.__contains__, identities)))


def _derive(
    core: list[bytes],
    indexes: list[int],
    origins: list[ResourceFields],
    objects: list[dict[str, object]],
) -> None:
    """Replace the resource's fields in ``core`` at ``indexes``, where attributes add to them."""
    # Some senders have their host's name in every record, beside attributes that always differ. The
    # fields are derived once for all records with the same resource and the same relevant values.
    chosen = list(map(objects.__getitem__, indexes))
    relevant = zip(*(map(dict.get, chosen, repeat(key)) for key in DERIVED_FROM), strict=True)
    keys = list(zip(map(core.__getitem__, indexes), json_texts(relevant), strict=True))
    examples = dict(zip(keys, indexes, strict=True))
    texts = {key: derived_fields(origins[index], objects[index]) for key, index in examples.items()}
    by_index = dict(zip(indexes, map(texts.__getitem__, keys), strict=True))
    core[:] = map(by_index.get, count(), core)
