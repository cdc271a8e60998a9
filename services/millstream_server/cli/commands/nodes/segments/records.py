"""Decodes the records of a batch from a segment file."""

from collections.abc import Iterator
from typing import NamedTuple

from millstream_server.cli.commands.nodes.segments.inspection import InspectedBatch


class StoredRecord(NamedTuple):
    """A record of a segment file. Topic and partition are empty: the file does not contain them."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]
    leader_epoch: int


def batch_records(batch: InspectedBatch) -> Iterator[StoredRecord]:
    """Yield the records of a batch, or nothing if its payload was not decoded."""
    header, columns = batch.header, batch.records
    if header is None or columns is None:
        return
    for index in range(header.record_count):
        deltas = columns.timestamp_deltas_ms
        offset_delta = columns.offset_deltas[index] if columns.offset_deltas else index
        yield StoredRecord(
            topic="",
            partition=0,
            offset=header.base_offset + offset_delta,
            timestamp_ms=header.base_timestamp_ms + (deltas[index] if deltas else 0),
            key=columns.keys[index] if columns.keys else None,
            value=columns.values[index] if columns.values else None,
            headers=columns.headers[index] if columns.headers else (),
            leader_epoch=header.leader_epoch,
        )
