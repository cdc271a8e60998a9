"""The lines that a request writes to one partition, and their encoding. Does no I/O."""

from collections.abc import Sequence

from msgspec import Struct, field

from millstream.record import encode_records
from millstream.record.protobuf_fields import delimited_tag
from millstream.shared.varints import encode_varint
from millstream.v1.record_pb2 import Records
from millstream_server.logs.ingestion.encoded_headers import LineHeaders
from millstream_server.logs.masking import binary

_HEADERS_TAG = encode_varint(delimited_tag(Records.HEADERS_FIELD_NUMBER))


class PartitionLines(Struct):
    """Lines as columns, with one entry per line."""

    values: list[bytes] = []
    #: None stands for the time of the append.
    timestamps_ms: list[int | None] = []
    keys: list[bytes | None] = []
    headers: LineHeaders = field(default_factory=LineHeaders)

    def __getitem__(self, part: slice) -> "PartitionLines":
        return PartitionLines(
            self.values[part],
            self.timestamps_ms[part],
            self.keys[part],
            self.headers[part],
        )

    def extend(self, later: "PartitionLines") -> None:
        """Add further lines."""
        self.values += later.values
        self.timestamps_ms += later.timestamps_ms
        self.keys += later.keys
        self.headers.extend(later.headers)

    def may_have_binary(self) -> bool:
        """False if no part of a line is binary in any topic, so that no mask rejects a line."""
        names = b"".join(self.headers.names)
        if binary.KEY_SCHEMA_NAME in names or binary.VALUE_SCHEMA_NAME in names:
            return True
        return binary.has_binary([*self.values, *filter(None, self.keys), *self.headers.values])

    def payload(self, timestamp_deltas_ms: Sequence[int] | None) -> tuple[bytes, ...]:
        """Return the payload of a batch with these lines, in pieces."""
        keys = None if self.keys.count(None) == len(self.keys) else self.keys
        records = encode_records(self.values, keys, timestamp_deltas_ms)
        headers = self.headers.encoded()
        return (
            (records, _HEADERS_TAG, encode_varint(len(headers)), headers) if headers else (records,)
        )
