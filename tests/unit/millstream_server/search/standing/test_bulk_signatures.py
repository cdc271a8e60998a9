"""A standing query finds the same signatures with the bulk parser as with the line parser."""

from collections import Counter

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.formats.table import FORMATS
from millstream_server.search.results.standing import old_lines, query_count
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from millstream_server.search.standing.windows.tally_columns import labels_by_tally
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import framed, stored_batch


def counts_by_signature(values):
    records = [(offset, NOW_MS, None, value, []) for offset, value in enumerate(values)]
    query = {"fields": ["service"], "by_signature": True, "tiers": [{"width_ms": 1000}]}
    request = pb.SearchSpanRequest(end_offset=len(values), standing={"queries": [query]})
    response = scan(BatchSource(framed(stored_batch(records))), request, bool)
    [result] = response.standing.results
    counts = Counter()
    for labels, count in zip(labels_by_tally(result.columns), result.columns.counts, strict=True):
        counts[labels] += count
    return counts


def test_signatures_in_bulk_equal_those_of_single_lines(monkeypatch):
    monkeypatch.setattr(old_lines, "stated_age_ms", lambda *_: 0)
    monkeypatch.setattr(query_count.QueryCount, "_is_late", lambda _: False)
    values = [sample.text.encode() for row in FORMATS for sample in row.samples]
    values += [b"", b'{"service": ["a"], "message": "%b"}' % (b"long text " * 99)]
    monkeypatch.setattr(selected_rows, "HANDFUL", len(values))
    expected = counts_by_signature(values)
    monkeypatch.setattr(selected_rows, "HANDFUL", 0)
    assert counts_by_signature(values) == expected
    assert expected.total() == len(values)
