"""Writes the lines of many log records or spans, one field at a time. Does no I/O.

Each field first becomes a column with its text in every line, such as ``"level": "ERROR", ``. The
text is empty in a line without the field, and the column is empty if no line has the field. The
columns are then joined. They span all scopes of a conversion, because a scope often has only a few
records. ``counts`` always has the number of records in each scope.

The loops over records are calls of ``map`` with built-in functions, which run in C. Python code
runs only once per distinct value of a field that has few values, such as the severity.
"""

from binascii import hexlify
from collections.abc import Hashable, Iterable, Mapping, Sequence
from itertools import chain, compress, count, repeat
from operator import floordiv, gt, mod, mul, not_
from typing import Any

from millstream_server.logs.ingestion.otlp import lines
from millstream_server.logs.ingestion.otlp.core_fields import (
    DERIVED_FROM,
    derived_fields,
    json_texts,
)
from millstream_server.logs.ingestion.otlp.lines import LineScope


def joined(
    columns: list[list[bytes]],
    core: list[bytes] | None,
    scopes: Sequence[LineScope],
    counts: Sequence[int],
) -> list[bytes]:
    """Join the columns to lines, and end each line with the fields of its scope. A line that would
    be too large omits ``core``, if that is one of the columns."""
    ends = repeated([scope.fields.details + b"}" for scope in scopes], counts)
    columns = [*filter(None, columns), ends]
    result = list(map(b"".join, zip(*columns, strict=True)))
    limits = [scope.line_bytes_max for scope in scopes]
    if core and max(map(len, result)) > min(limits):
        line_limits = list(repeated(limits, counts))
        is_too_large = list(map(gt, map(len, result), line_limits))
        for index in compress(count(), is_too_large):
            if len(result[index]) - len(core[index]) <= line_limits[index]:
                result[index] = b"".join(column[index] for column in columns if column is not core)
    return result


def repeated[Value](values: Sequence[Value], counts: Sequence[int]) -> list[Value]:
    """Return the value of each scope once for each of its records."""
    if len(values) == 1:
        return [values[0]] * counts[0]
    return list(chain.from_iterable(map(repeat, values, counts)))


def looked_up[Key: Hashable, Value](table: dict[Key, Value], keys: Iterable[Key]) -> list[Value]:
    """Return the value of each key."""
    return list(map(table.__getitem__, keys))


def optional(template: bytes, arguments: Iterable[Any], is_set: Sequence[object]) -> list[bytes]:
    """Fill the template for each record, but return no text where ``is_set`` is false."""
    if not any(is_set):
        return []
    return _where(is_set, map(mod, repeat(template), arguments))


def _where(is_set: Sequence[object], texts: Iterable[bytes]) -> list[bytes]:
    # Multiplying a text by False makes it empty.
    return list(texts if all(is_set) else map(mul, texts, map(bool, is_set)))


def ids(template: bytes, values: Sequence[bytes]) -> list[bytes]:
    """Fill the template with each id in hexadecimal, but return no text for only zeros."""
    if not any(values):
        return []
    return optional(template, map(hexlify, values), list(map(any, values)))


def numbers(template: bytes, values: Sequence[int]) -> list[bytes]:
    """Fill the template with each number, but return no text for 0."""
    if not any(values):
        return []
    texts = {number: template % number if number else b"" for number in set(values)}
    return looked_up(texts, values)


def times(template: bytes, times_ns: Sequence[int], *, omits_zero: bool = True) -> list[bytes]:
    """Fill the template with each time. By default, return no text for the time 0."""
    if omits_zero and not any(times_ns):
        return []
    minutes = map(floordiv, times_ns, repeat(lines.NS_PER_MINUTE))
    templates = map(lines.minute_template, repeat(template), minutes)
    later_ns = map(mod, times_ns, repeat(lines.NS_PER_MINUTE))
    texts = map(mod, templates, map(divmod, later_ns, repeat(lines.NS_PER_SECOND)))
    return _where(times_ns, texts) if omits_zero else list(texts)


def attributes_and_core(
    objects: list[dict[str, object]],
    scopes: Sequence[LineScope],
    counts: Sequence[int],
    extended: Mapping[int, dict[str, object]],
) -> tuple[list[bytes], list[bytes]]:
    """Return the column of the attributes, and the column of the core fields that come from them
    and from the resource. For the core fields, ``extended`` replaces the objects at its indexes."""
    core = repeated([scope.origin.text for scope in scopes], counts)
    column, deriving = _attributes(objects)
    if deriving or extended:
        _derive(core, {**deriving, **extended}, repeated(scopes, counts))
    return column, core


def _attributes(
    objects: list[dict[str, object]],
) -> tuple[list[bytes], dict[int, dict[str, object]]]:
    """Return the column of the attributes, and the objects that add core fields, by their index."""
    if not any(objects):
        return [], {}
    identities = list(map(id, objects))
    by_identity = dict(zip(identities, objects, strict=True))
    distinct = list(by_identity.values())
    texts = optional(lines.ATTRIBUTES, json_texts(distinct), distinct)
    column = looked_up(dict(zip(by_identity, texts, strict=True)), identities)
    deriving = set(compress(by_identity, map(not_, map(DERIVED_FROM.isdisjoint, distinct))))
    if not deriving:
        return column, {}
    return column, dict(compress(enumerate(objects), map(deriving.__contains__, identities)))


def _derive(
    core: list[bytes], objects: dict[int, dict[str, object]], scopes: list[LineScope]
) -> None:
    """Replace the resource's fields in ``core`` at the indexes of the objects that add to them."""
    # Some senders have their host's name in every record, beside attributes that always differ. The
    # fields are derived once for all records with the same resource and the same relevant values.
    chosen = objects.values()
    relevant = zip(*(map(dict.get, chosen, repeat(key)) for key in DERIVED_FROM), strict=True)
    keys = list(zip(map(core.__getitem__, objects), json_texts(relevant), strict=True))
    examples = dict(zip(keys, objects, strict=True))
    texts = {key: derived_fields(scopes[at].origin, objects[at]) for key, at in examples.items()}
    by_index = dict(zip(objects, map(texts.__getitem__, keys), strict=True))
    core[:] = map(by_index.get, count(), core)
