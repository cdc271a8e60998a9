"""Handles the results from leaders of version 0.3.0, which ignore the newer fields of a request."""

import asyncio
from collections.abc import Sequence

from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanResponse
from millstream_server.logs.line.core_fields import interpret
from millstream_server.logs.line.fields import Line

# This work runs on the event loop, so it proceeds in steps of this size and skips larger hits.
_STEP_BYTES = 16 * 1024


def reject_old_scan(response: SearchSpanResponse) -> None:
    """Raise ServiceError if a leader scanned records, but ignored or misread the request."""
    if not response.scan_version and (response.worker_us or response.counts or response.hits):
        raise ServiceError(
            Reason.UNSUPPORTED,
            "its leader has version 0.3.0, which does not support this query; upgrade it",
        )


async def interpret_hits(hits: Sequence[pb.SearchHit]) -> None:
    """Set ``SearchHit.line``, unless the leader has done so."""
    if any(hit.HasField("line") for hit in hits):
        return
    step_bytes = 0
    for hit in hits:
        if (size_bytes := hit.ByteSize()) > _STEP_BYTES:
            continue
        if (step_bytes := step_bytes + size_bytes) > _STEP_BYTES:
            step_bytes = size_bytes
            await asyncio.sleep(0)
        record = hit.record
        headers = [(pair.name, pair.value) for pair in record.headers if pair.HasField("value")]
        value = record.value or record.value_text.encode()
        hit.line.CopyFrom(interpret(Line(hit.topic, None, value, headers), record.timestamp_ms))
