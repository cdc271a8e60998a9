"""Searches the samples of the log formats while a worker is idle. No I/O.

The first search of text lines would otherwise load the bulk parser and compile the patterns of all
formats, which takes as long as searching several megabytes.
"""

from collections.abc import Iterator

from millstream.record import build_batch, encode_records, parse_header
from millstream.record.batch import frame
from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.streams import PushedStream
from millstream_server.logs.formats.table import FORMATS
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from millstream_server.storage.batches.compacted_batches import placed_like

# The parser and the prefilter use some of their patterns only for many lines.
_LINES = 1000
_QUERIES = ("level>=error", "status>=500", "")


def warm_up_steps() -> Iterator[None]:
    """Run some typical scans, and yield after each one."""
    samples = [sample.text.encode() for row in FORMATS for sample in row.samples]
    values = (samples * _LINES)[:_LINES]
    headers = [PushedStream({"app": "sample"}).headers(0)] * _LINES
    batch = build_batch(
        encode_records(values, None, None, headers),
        record_count=_LINES,
        base_timestamp_ms=0,
        max_timestamp_ms=0,
    )
    frames = frame(placed_like(batch, parse_header(batch)))
    counts = pb.CountOptions(counting=SearchCounting(fields=["level"]), groups_max=_LINES)
    for query in _QUERIES:
        request = pb.SearchSpanRequest(end_offset=_LINES, query=query, counts=counts)
        scan(BatchSource(frames), request, lambda: False)
        yield
