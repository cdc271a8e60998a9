"""A standing query finds the same signatures with the bulk parser as with the line parser."""

from collections import Counter

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.formats.table import FORMATS
from millstream_server.search.results.standing import query_count
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from millstream_server.search.standing.windows.tally_columns import labels_by_tally
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import SealedLog
from tests.fakes.stored_batches import framed, stored_batch


async def counts_by_signature(values, sealed_in=None):
    records = [(offset, NOW_MS, None, value, []) for offset, value in enumerate(values)]
    query = {"fields": ["service"], "by_signature": True, "tiers": [{"width_ms": 1000}]}
    request = pb.SearchSpanRequest(end_offset=len(values), standing={"queries": [query]})
    batch = stored_batch(records)
    if sealed_in is None:
        response = scan(BatchSource(framed(batch)), request, bool)
    else:
        log = SealedLog(sealed_in, [batch], group_bytes=1 << 20)
        response = await log.search_chunk(None, request)
    [result] = response.standing.results
    counts = Counter()
    for labels, count in zip(labels_by_tally(result.columns), result.columns.counts, strict=True):
        counts[labels] += count
    return counts


async def test_signatures_in_bulk_equal_those_of_single_lines(monkeypatch):
    monkeypatch.setattr(query_count.QueryCount, "_is_late", lambda _: False)
    values = [sample.text.encode() for row in FORMATS for sample in row.samples]
    values += [b"", b'{"service": ["a"], "message": "%b"}' % (b"long text " * 99)]
    monkeypatch.setattr(selected_rows, "HANDFUL", len(values))
    expected = await counts_by_signature(values)
    monkeypatch.setattr(selected_rows, "HANDFUL", 0)
    assert await counts_by_signature(values) == expected
    assert expected.total() == len(values)


async def test_sealed_lines_take_their_signatures_from_stored_cells(monkeypatch, tmp_path):
    templates = b"level=error service=a msg=full n=%d", b"level=info service=b msg='paid %d'"
    values = [template % number for number in range(100) for template in templates]
    expected = await counts_by_signature(values)
    monkeypatch.delattr(query_count, "signatures_of")
    monkeypatch.delattr(query_count, "signature_of")
    assert await counts_by_signature(values, tmp_path) == expected
    assert list(expected.values()) == [100, 100]
