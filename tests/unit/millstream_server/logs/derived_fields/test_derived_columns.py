"""Derived fields have the same values in bulk as line by line."""

from collections import Counter
from random import Random

import pytest

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.language.parser import extractions_in, parse_query
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from millstream_server.search.terms.groups import labeller_for, labels_in
from millstream_server.search.terms.values import quoted_value
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.request_lines import random_records
from tests.fakes.stored_batches import framed, stored_batch

EXTRACTIONS = (
    'extract=<"took <x> ms">',
    'extract=<"took <path> ms"> extract=<"GET <x> <level>">',
    r'extract=<"took <level> ms"> extract_regex=<"(?P<x>\d+)(?P<level>,)?">',
    r'extract_regex=<"^(?P<x>.*)$">',
    r'extract_regex=<"\"(?P<x>[^:]*)\": (?P<message>.+)">',
)


def counted(records, query, name):
    batch = stored_batch([(offset, NOW_MS, None, *record) for offset, record in enumerate(records)])
    counts = {"counting": {"fields": [name]}, "groups_max": 9999}
    request = pb.SearchSpanRequest(topic="t", query=query, end_offset=len(records), counts=counts)
    response = scan(BatchSource(framed(batch)), request, bool)
    return {group.values[0]: group.count for group in response.counts.groups}


@pytest.mark.parametrize("seed", range(10))
def test_a_scan_filters_and_counts_derived_fields_as_the_line_parser_does(seed, monkeypatch):
    monkeypatch.setattr(selected_rows, "HANDFUL", 4)
    random = Random(seed)
    records = random_records(random)
    lines = [ParsedLine("t", None, *record) for record in records]
    extraction = EXTRACTIONS[seed % len(EXTRACTIONS)]
    for name in ("x", "level", "@route", "@duration_ms", "@pattern", "@bytes"):
        field = field_for(name, extractions_in(extraction))
        labels = Counter(
            label
            for line in lines
            for label in labels_in(field.read(line), labeller_for(field, line, is_exact=True))
        )
        assert counted(records, extraction, name) == labels, name
        value = quoted_value(random.choice(sorted(labels)))
        for test in (f"={value}", random.choice((f"==={value}", "!=*", "~^[/5]", ">=warn"))):
            query = f"{name}{test} {extraction}"
            expected = sum(map(parse_query(query).matches, lines))
            assert counted(records, query, "@topic").get("t", 0) == expected, query


@pytest.mark.parametrize(
    ("name", "group_count"), [("ms", 200), ("@route", 1), ("@duration_ms", 200), ("@pattern", 1)]
)
def test_a_derived_field_parses_few_single_lines(name, group_count, monkeypatch):
    records = [(b'{"msg":"GET /orders/%d took %d ms"}' % (row, row), []) for row in range(300)]
    parsed = []
    parse = ParsedLine.__init__
    monkeypatch.setattr(ParsedLine, "__init__", lambda *given: parsed.append(1) or parse(*given))
    assert len(counted(records, 'extract=<"took <ms> ms"> ms>=100', name)) == group_count
    assert len(parsed) <= 3
