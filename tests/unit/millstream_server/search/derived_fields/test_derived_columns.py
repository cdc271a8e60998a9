"""Derived fields have the same values in bulk as line by line."""

import json
from collections import Counter
from random import Random

import pytest

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.search.derived_fields.fields import field_for
from millstream_server.search.language.parser import extractions_in, parse_query
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from millstream_server.search.terms.groups import labels_of
from millstream_server.search.terms.values import quoted_value
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.odd_lines import SAMPLE_TEXTS, odd_lines
from tests.fakes.stored_batches import framed, stored_batch
from tests.log_formats import WRAPPERS

TEXTS = (
    *("GET /orders/17 took 5 ms", "took  ms", "took é\ud800 ms", "took warn ms\nlater", "/a/7"),
    *("to\x1b[1mok 7 ms", "https://shop/Größe/1?url=/b", "took /x/1 ms", "/long" * 70, ""),
    *("1.5ms", "GET /a?path=/b&rt=1", 'done {"db": {"elapsed": "2s"}}'),
)
EXTRACTIONS = (
    'extract=<"took <x> ms">',
    'extract=<"took <path> ms"> extract=<"GET <x> <level>">',
    r'extract=<"took <level> ms"> extract_regex=<"(?P<x>\d+)(?P<level>,)?">',
    r'extract_regex=<"^(?P<x>.*)$">',
    r'extract_regex=<"\"(?P<x>[^:]*)\": (?P<message>.+)">',
)


def random_records(random):
    values, headers = odd_lines(random, 90)
    records = list(zip(values[:30], headers[:30], strict=True))
    for own_headers in headers[30:]:
        text = random.choice(TEXTS)
        name = random.choice(("msg", "path", "url", "http.target", "other", "took_s", "latency"))
        value = json.dumps(random.choice((text, text, text, [text, "/b"], None, 7, {"ms": 1})))
        forms = (f"12:00:00 ERROR {text}", f'{{"{name}": {value}}}', f"{name}={value}")
        text = random.choice((text, random.choice(SAMPLE_TEXTS), *forms))
        for _ in range(random.choice((0, 0, 1, 2))):
            if text and random.random() < 0.4:
                text = random.choice(list(MUTATIONS.values()))(random, text)
            text = random.choice(list(WRAPPERS.values()))(text.encode("utf-8", "replace").decode())
        records.append((text.encode("utf-8", "surrogatepass"), own_headers))
    return records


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
        labels = Counter(label for line in lines for label in labels_of(field, line))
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
