"""Maps OpenTelemetry's data to labels, lines and structured metadata. This module does no I/O.

The rules are the defaults of Loki 3, from "Format considerations" in
https://grafana.com/docs/loki/latest/send-data/otel/. A record with the body ``no stock``, the
severity text ``WARN`` and the attribute ``item.id=7``, from the service ``cart`` on the host
``vm1``, becomes::

    labels    service_name="cart"
    line      no stock
    metadata  host_name="vm1", item_id="7", severity_text="WARN", detected_level="warn"
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import repeat
from operator import itemgetter

import msgspec
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream_server.logs.fields.loki.otlp_names import (
    RESOURCE_LABELS,
    attribute_pairs,
    value_text,
)
from millstream_server.logs.fields.loki.streams import DETECTED_LEVEL, level_label
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.formats.level_names import rank_of
from millstream_server.logs.ingestion.loki.headers import Pairs
from millstream_server.logs.ingestion.otlp.core_fields import SEVERITY_NAMES
from millstream_server.logs.ingestion.otlp.log_records import RecordColumns
from millstream_server.logs.ingestion.otlp.values import plain_object

_OWN_LEVELS = frozenset({*LEVEL.header_names, DETECTED_LEVEL})
# Longer severity texts are not cached.
_SEVERITY_LENGTH_MAX = 32


class SharedPairs(msgspec.Struct, frozen=True):
    """The metadata and the labels that a resource or a scope adds to each of its records."""

    metadata: Pairs
    #: A JSON object, by which a push caches the encoded labels.
    label_text: bytes = b"{}"


def of_resource(resource: Resource) -> SharedPairs:
    """Divide a resource's attributes into labels and metadata."""
    pairs = list(attribute_pairs(plain_object(resource.attributes)))
    labels = {name: value for name, value in pairs if name in RESOURCE_LABELS}
    metadata = tuple(pair for pair in pairs if pair[0] not in labels)
    return SharedPairs(metadata, msgspec.json.encode(labels))


def of_scope(scope: InstrumentationScope) -> SharedPairs:
    """Return the metadata of a scope."""
    fields = {
        "scope_name": scope.name,
        "scope_version": scope.version,
        "scope_dropped_attributes_count": scope.dropped_attributes_count or None,
    }
    return SharedPairs(tuple(attribute_pairs(plain_object(scope.attributes) | fields)))


def lines_of(records: RecordColumns) -> list[bytes]:
    """Return the body of each record as text."""
    return list(map(str.encode, map(value_text, records.bodies)))


def metadata_of(records: RecordColumns, shared: Pairs) -> Iterator[Pairs]:
    """Yield the metadata of each record. Of several pairs with one name, the last applies, so an
    attribute of the record replaces one of its resource or its scope."""
    count = len(records.bodies)
    has_shared_level = _states_level(shared)
    severities = zip(
        records.severity_text or repeat("", count),
        records.severity_number or repeat(0, count),
        strict=True,
    )
    columns = zip(_attributes(records), _scalars(records), severities, strict=True)
    for (attributes, has_own_level), scalars, (text, number) in columns:
        convert = _cached_severity if len(text) <= _SEVERITY_LENGTH_MAX else _severity
        severity = convert(text, number, has_shared_level or has_own_level)
        yield (*shared, *severity, *filter(None, scalars), *attributes)


def _attributes(records: RecordColumns) -> Iterator[tuple[Pairs, bool]]:
    """Yield the attributes of each record, and whether they state its level."""
    converted: dict[int, tuple[Pairs, bool]] = {}
    all_attributes: Iterable[Mapping[str, object]]
    all_attributes = records.attributes or repeat({}, len(records.bodies))
    for attributes in all_attributes:
        # Records with equal attributes often share one object.
        if id(attributes) not in converted:
            pairs = tuple(attribute_pairs(attributes))
            converted[id(attributes)] = pairs, _states_level(pairs)
        yield converted[id(attributes)]


def _states_level(pairs: Pairs) -> bool:
    if _OWN_LEVELS.isdisjoint(map(itemgetter(0), pairs)):  # the usual case
        return False
    return any(name in _OWN_LEVELS and rank_of(value) is not None for name, value in pairs)


def _scalars(records: RecordColumns) -> Iterable[Sequence[tuple[str, str] | None]]:
    """Return the pairs for the other fields of each record. An unset field has None."""
    # The observed time is metadata only if it is not the time of the entry.
    times = zip(records.time_unix_nano, records.observed_time_unix_nano, strict=False)
    values: dict[str, Sequence[object]] = {
        "observed_timestamp": [time_ns and observed_ns for time_ns, observed_ns in times],
        "event_name": records.event_name,
        "trace_id": list(map(_id_text, records.trace_id)),
        "span_id": list(map(_id_text, records.span_id)),
        "flags": records.flags,
        "dropped_attributes_count": records.dropped_attributes_count,
    }
    columns = [
        [(name, str(value)) if value else None for value in column]
        for name, column in values.items()
        if any(column)
    ]
    return zip(*columns, strict=True) if columns else repeat((), len(records.bodies))


def _id_text(value: bytes) -> str:
    """An id of only zeros means that the record is part of no trace."""
    return value.hex() if any(value) else ""


def _severity(text: str, number: int, has_own_level: bool) -> Pairs:
    """``detected_level`` gives the line the header ``level`` for Millstream's own search. It must
    not hide an attribute that states the level."""
    pairs = [("severity_text", text), ("severity_number", str(number or ""))]
    name = text if rank_of(text) is not None else SEVERITY_NAMES.get(number)
    if name and not has_own_level:
        pairs.append((DETECTED_LEVEL, level_label(rank_of(name), [name])))
    return tuple(pair for pair in pairs if pair[1])


_cached_severity = lru_cache(maxsize=256)(_severity)
