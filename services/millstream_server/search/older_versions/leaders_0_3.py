"""Handles the results from leaders of version 0.3.0, which ignore the newer fields of a request."""

from collections.abc import Iterator, Sequence

from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanResponse
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine

# This work runs on the event loop, so it proceeds in steps of this size and skips larger hits.
_STEP_BYTES = 16 * 1024


def is_old_scan(response: SearchSpanResponse) -> bool:
    """True if a leader of version 0.3.0 has scanned records, and not only divided the chunk."""
    return not response.scan_version and bool(
        response.worker_us or response.counts.groups or response.hits
    )


def old_scan_warning(topics: str) -> str:
    """Return the warning for a search that has accepted such scans of some topics."""
    return (
        f"Results from {topics} may be incomplete, because a broker of version 0.3.0 searched "
        "them, which knows fewer log formats and query forms. Upgrade all brokers."
    )


def reject_old_scan(response: SearchSpanResponse) -> None:
    """Raise ServiceError if a leader scanned records, but ignored or misread the request."""
    if is_old_scan(response):
        raise ServiceError(
            Reason.UNSUPPORTED,
            "its leader has version 0.3.0, which does not support this query; upgrade it",
        )


def interpret_hits(hits: Sequence[pb.SearchHit]) -> Iterator[None]:
    """Set ``SearchHit.line``, unless the leader has done so. Yields between the steps."""
    if any(hit.HasField("line") for hit in hits):
        return
    step_bytes = 0
    for hit in hits:
        size_bytes = hit.ByteSize()
        if size_bytes > _STEP_BYTES:
            continue
        step_bytes += size_bytes
        if step_bytes > _STEP_BYTES:
            step_bytes = size_bytes
            yield
        record = hit.record
        headers = [(pair.name, pair.value) for pair in record.headers if pair.HasField("value")]
        value = record.value or record.value_text.encode()
        hit.line.CopyFrom(
            interpret(ParsedLine(hit.topic, None, value, headers), record.timestamp_ms)
        )
