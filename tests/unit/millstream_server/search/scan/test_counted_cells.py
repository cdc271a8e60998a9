"""A count in bulk equals the count of single lines for every field, although it parses few."""

import json
from random import Random

import pytest

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.results.counts.collector import CountCollector
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from millstream_server.search.statistics.partial import plan_for
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.odd_lines import FIELDS, SAMPLE_TEXTS, odd_lines
from tests.fakes.stored_batches import framed, stored_batch

TRACE = "failed\nKeyError: 7\n\tat Cart.pay(Cart.java:%d)"
TRACED = [
    text
    for trace in (TRACE % 1, TRACE % 2, "staging", "blue")
    for text in (
        trace,
        f"12:00:00 ERROR {trace}",
        *(json.dumps({key: trace}) for key in ("stack", "msg", "exc_info", "key")),
        json.dumps({"stack": trace, "msg": TRACE % 3}),
        f"key=1 stack={json.dumps(trace)}",
    )
]


def request_for(counting, line_count):
    counts = {"counting": counting, "groups_max": 9999}
    return pb.SearchSpanRequest(topic="logs", end_offset=line_count, counts=counts)


def counted_in_bulk(counting, records):
    batch = stored_batch([(offset, NOW_MS, *record) for offset, record in enumerate(records)])
    return scan(BatchSource(framed(batch)), request_for(counting, len(records)), bool).counts


def counted_singly(counting, records):
    collector = CountCollector(request_for(counting, len(records)), None)
    for record in records:
        collector.add(NOW_MS, NOW_MS, 0, 0, None, ParsedLine("logs", *record))
    response = pb.SearchSpanResponse()
    collector.write(response)
    return response.counts


def results_in(counts, counting):
    plan = plan_for(*counting.statistics)
    statistics = [plan.results(plan.decode(partial)) for partial in counts.partials]
    return {
        tuple(group.values): (group.count, statistics and statistics[index])
        for index, group in enumerate(counts.groups)
    }


@pytest.mark.parametrize("seed", range(12))
def test_any_field_of_odd_lines_is_counted_as_the_parser_counts_it(seed, monkeypatch):
    monkeypatch.setattr(selected_rows, "HANDFUL", 4)
    random = Random(seed)
    values, headers = odd_lines(random, 60)
    others = [text.encode() for text in random.choice((TRACED, SAMPLE_TEXTS))]
    share = random.choice((0, 0.5, 0.9))
    values = [random.choice(others) if random.random() < share else value for value in values]
    keys = random.choices(random.choice(([None], [None, b"", b"1", b"\xff"])), k=60)
    records = list(zip(keys, values, headers, strict=True))
    for field in ("message", "exception", "key", "@topic", "level", *random.sample(FIELDS, 2)):
        statistics = random.choice(([], [f"distinct({field})", f"max({field})"]))
        counting = SearchCounting(fields=[field], statistics=statistics)
        found = results_in(counted_in_bulk(counting, records), counting)
        assert found == results_in(counted_singly(counting, records), counting), field


@pytest.mark.parametrize("field", ["message", "exception", "key", "@topic", "statement"])
def test_a_count_by_a_field_without_cells_parses_few_lines(field, monkeypatch):
    lines = [{"msg": TRACE % number, "statement": f"{number:300}"} for number in range(200)]
    records = [(b"%d" % row, json.dumps(line).encode(), []) for row, line in enumerate(lines)]
    parsed = []
    parse = ParsedLine.__init__
    monkeypatch.setattr(ParsedLine, "__init__", lambda *given: parsed.append(1) or parse(*given))
    groups = counted_in_bulk(SearchCounting(fields=[field]), records).groups
    assert len(groups) == (1 if field == "@topic" else 200)
    assert len(parsed) <= 1


@pytest.mark.parametrize("field", ["node", "headers.node"])
def test_a_count_by_a_header_parses_only_the_lines_that_may_name_it(field, monkeypatch):
    naming = [
        b"moved node=a headers.node=b",
        rb'{"n\u006fde":"c","he\u0061ders":{"n\u006fde":"d"}}',
        b"n\x1b[0mode=e head\x1b[0mers.n\x1b[0mode=f",
    ]
    values = [b"paid user=kim" + b" at last" * 20] * 800 + naming * 20
    values += map(str.encode, SAMPLE_TEXTS)
    headers = [[("node", b"web")], [], [("node", None)], [("node", b"web"), ("node", b"db")]]
    records = [(None, value, headers[row % 4]) for row, value in enumerate(values)]
    sizes = []
    parse = LayerChains.__init__
    monkeypatch.setattr(
        LayerChains, "__init__", lambda self, raw: sizes.append(len(raw)) or parse(self, raw)
    )
    counting = SearchCounting(fields=[field])
    found = results_in(counted_in_bulk(counting, records), counting)
    assert found == results_in(counted_singly(counting, records), counting)
    assert sum(sizes) < 200
