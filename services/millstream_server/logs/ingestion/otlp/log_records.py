"""The decoded form of OpenTelemetry log records, whichever encoding they had. Does no I/O."""

from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Any

from msgspec import Struct
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord

from millstream_server.logs.ingestion.otlp.values import plain_object, plain_value


class RecordScalars(Struct, gc=False):
    """The fields of a `LogRecord` other than its body and its attributes."""

    time_unix_nano: int
    observed_time_unix_nano: int
    severity_number: int
    severity_text: str
    event_name: str
    trace_id: bytes
    span_id: bytes
    flags: int
    dropped_attributes_count: int


#: A log record, with its body and its attributes in JSON's types.
PlainRecord = tuple[RecordScalars | LogRecord, object, dict[str, object]]

_SCALAR_GETTERS = {name: attrgetter(name) for name in RecordScalars.__struct_fields__}


class RecordColumns(Struct):
    """Log records as one list per field. The list of a field that no record has may be empty,
    except for ``bodies``."""

    bodies: list[object]
    #: Records with equal attributes may share one object.
    attributes: list[dict[str, object]]
    time_unix_nano: Sequence[int] = ()
    observed_time_unix_nano: Sequence[int] = ()
    severity_number: Sequence[int] = ()
    severity_text: Sequence[str] = ()
    event_name: Sequence[str] = ()
    trace_id: Sequence[bytes] = ()
    span_id: Sequence[bytes] = ()
    flags: Sequence[int] = ()
    dropped_attributes_count: Sequence[int] = ()


def plain_record(record: LogRecord) -> PlainRecord:
    """Convert the values of a Protobuf record."""
    return record, plain_value(record.body), plain_object(record.attributes)


def columns_of(records: Sequence[PlainRecord]) -> RecordColumns:
    """Turn records that were decoded one at a time into columns. There must be at least one."""
    scalars, bodies, attributes = zip(*records, strict=True)
    return RecordColumns(list(bodies), list(attributes), **scalar_columns(scalars, _SCALAR_GETTERS))


def scalar_columns(records: Sequence[object], names: Iterable[str]) -> dict[str, list[Any]]:
    """Read those fields of ``RecordScalars`` that are among ``names`` from each record."""
    return {
        name: list(map(_SCALAR_GETTERS[name], records)) for name in _SCALAR_GETTERS.keys() & names
    }
