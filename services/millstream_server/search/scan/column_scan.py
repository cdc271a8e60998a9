"""Passes a chunk to a ``ColumnCollector``, from its end to its start. No I/O."""

from collections.abc import Callable
from functools import partial

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.scan.collectors import ColumnCollector
from millstream_server.search.scan.messages import (
    SCAN_VERSION,
    ScanFilter,
    report_undecodable,
    searched_times,
)
from millstream_server.search.scan.probes import Probes
from millstream_server.search.scan.source import RecordSource, Selection


def scan_columns(
    source: RecordSource,
    request: pb.SearchSpanRequest,
    is_late: Callable[[], bool],
    collector: ColumnCollector,
) -> pb.SearchSpanResponse:
    """Scan at least one block of a chunk, and return the rest as remaining. Raises QueryError."""
    size_bytes = source.size_bytes(range(source.block_count))
    response = pb.SearchSpanResponse(scan_version=SCAN_VERSION, searched_bytes=size_bytes)
    offsets = range(request.start_offset, request.end_offset)
    times_ms = searched_times(request)
    probes = Probes(request, times_ms)
    selection = Selection(offsets, times_ms, ScanFilter(), backwards=True)
    on_undecodable = partial(report_undecodable, response)
    blocks = source.column_blocks(selection, request.topic, collector.field_names, on_undecodable)
    end_offset = offsets.stop
    for index, block in blocks:
        if end_offset < offsets.stop and (is_late() or collector.is_full):
            rest = range(offsets.start, end_offset)
            indexes = range(index + 1)
            response.searched_bytes -= source.size_bytes(indexes)
            response.remaining.add(
                start_offset=rest.start,
                end_offset=rest.stop,
                bound_ms=source.bound_ms(indexes, rest, backwards=True, is_late=lambda: False),
            )
            break
        for text, probe in list(probes.pending.items()):
            if (probe.decide(block).certain & block.wanted).any():
                del probes.pending[text]
        collector.add_columns(block, end_offset, probes)
        end_offset = block.offsets.item(0)
    collector.write(response)
    probes.finish(source, response.probes)
    return response
