"""Searches the samples of the log formats in the workers' parent, or in an idle worker.

The first search of text lines would otherwise load the bulk parser and compile the patterns of all
formats, which takes as long as searching several megabytes.
"""

from collections.abc import Iterator
from importlib import import_module

from millstream.record import build_batch, encode_records, parse_header
from millstream.record.batch import frame
from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.bulk.compilation import compilation_steps
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.formats.table import FORMATS
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.collectors import KINDS
from millstream_server.search.scan.scan import scan
from millstream_server.storage.batches.compacted_batches import placed_like

# The parser and the prefilter use some of their patterns only for many lines.
_LINES = 1000
# The queries of typical counts, and the fields by which they group.
_COUNTS = {"level>=error": "level", "status>=500": "level", "": "level", "@duration_ms=*": "@route"}


def warm_up_steps() -> Iterator[None]:
    """Run some typical scans, and yield often, because other work waits for a step to finish."""
    import_module("millstream_server.search.scan.sealed.scanner")
    for name in ("hits", "fields", "standing"):
        import_module(KINDS[name].module)
        yield
    yield from compilation_steps()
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
    for request in _requests():
        scan(BatchSource(frames), request, lambda: False)
        yield


def _requests() -> Iterator[pb.SearchSpanRequest]:
    for query, field in _COUNTS.items():
        counts = pb.CountOptions(counting=SearchCounting(fields=[field]), groups_max=_LINES)
        yield pb.SearchSpanRequest(end_offset=_LINES, query=query, counts=counts)
    yield pb.SearchSpanRequest(end_offset=_LINES, signatures=pb.SignatureCounting())


#: The steps that this process has yet to take. A worker continues where its parent has stopped.
STEPS = warm_up_steps()
