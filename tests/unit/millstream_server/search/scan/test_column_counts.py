"""Queries and counts give the same results on columns and summaries as on parsed lines."""

from bisect import bisect_left, bisect_right
from collections import Counter
from itertools import pairwise
from random import Random

import numpy as np
import pytest

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.sealing.columns.summaries import (
    CountSummaries,
    ValueSummaries,
    summarize_counts,
    summarize_values,
)
from millstream_server.search.language.parser import parse_query
from millstream_server.search.results.counts.collector import CountCollector
from millstream_server.search.scan import row_counts, selected_rows
from millstream_server.search.scan.batches import source as batch_source
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.counting.columns import (
    count_summaries,
    countable_rows,
    groups_of,
)
from millstream_server.search.scan.scan import scan
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.odd_lines import FIELDS, Records, extract, odd_lines, odd_query
from tests.fakes.stored_batches import FORMATS, framed, stored_batch

pytestmark = pytest.mark.slow

ALL_TIMES = range(-(1 << 64), 1 << 64)
SUMMARIZED = ("level", "service")
SHOP = [b'{"level":"INFO","service":"shop"}', b'{"level":"error","service":"mail"}']


def parsed(lines):
    return [lines.line(row) for row in range(len(lines.values))]


def groups_in(response):
    return Counter(
        {
            (
                row.bucket_start_ms if row.HasField("bucket_start_ms") else None,
                (*row.values,),
            ): row.count
            for row in response.counts.groups
        }
    )


def counted_singly(rows, query, count, times_ms=ALL_TIMES):
    counts = CountCollector(pb.SearchSpanRequest(counts={"counting": count}), None)
    response = pb.SearchSpanResponse()
    for time_ms, line in rows:
        if time_ms in times_ms and (query is None or query.matches(line)):
            counts.add(time_ms, time_ms, 0, 0, None, line)
    counts.write(response)
    return groups_in(response)


def random_count(random, fields):
    return SearchCounting(
        fields=random.choices(fields, k=random.randrange(4)),
        interval_ms=random.choice((0, 1, 7000, 60_000, 3_600_000, 2**63 - 1, 2**64 - 1)),
        origin_ms=random.choice((0, 0, 1_800_000, NOW_MS + 1, -(2**63), 2**63 - 1)),
    )


def random_times(random, count):
    spread_ms = random.choice((1, 200_000, 10**9, 2**64))
    times_ms = [NOW_MS + random.randint(-spread_ms, spread_ms) for _ in range(count)]
    return [max(-(2**63), min(time_ms, 2**63 - 1)) for time_ms in times_ms]


@pytest.mark.parametrize("seed", range(40))
def test_columns_decide_and_count_rows_as_the_parser_does(seed):
    random = Random(seed)
    lines, times_ms = odd_lines(random, 60), random_times(random, 60)
    table, rows = extract(FIELDS[:-1], lines), list(zip(times_ms, parsed(lines), strict=True))
    for _ in range(20):
        query, count = parse_query(text := odd_query(random)), random_count(random, FIELDS)
        matches = np.array([query.matches(line) for _, line in rows])
        certain, possible = query.decide(table)
        assert ((certain <= matches) & (matches <= possible)).all(), text
        query, wanted = random.choice((query, None)), np.arange(60) >= random.randrange(61)
        countable, possible = countable_rows(table, wanted, query, count)
        groups = groups_of(table, countable, np.array(times_ms), None, count)
        left = possible & ~countable
        done = [rows[row] for row in np.flatnonzero(wanted & ~left)]
        assert groups == counted_singly(done, query, count), text


@pytest.mark.parametrize("seed", range(30))
def test_summaries_decide_and_count_row_groups_as_the_parser_does(seed):
    random, row_groups, values, counts = Random(seed), [], [], []
    for size in (1, 5, 20, 30):
        lines, times_ms = odd_lines(random, size), random_times(random, size)
        table = extract(FIELDS[: random.choice((2, 9))], lines)
        row_groups.append(list(zip(times_ms, parsed(lines), strict=True)))
        values.append(summarize_values(table))
        counts.append(summarize_counts(table, np.array(times_ms), np.ones(len(times_ms))))
    values, counts = ValueSummaries(values), CountSummaries(counts)
    for _ in range(20):
        query = parse_query(text := odd_query(random, FIELDS[:4]))
        for rows, certain, possible in zip(row_groups, *query.decide(values), strict=True):
            assert all(certain <= query.matches(line) <= possible for _, line in rows), text
        query, count = random.choice((query, None)), random_count(random, SUMMARIZED)
        edges_ms = sorted(random.choice(random.choice(row_groups))[0] for _ in range(2))
        times_ms = random.choice((ALL_TIMES, range(*edges_ms)))
        wanted = np.arange(4) != random.randrange(6)
        groups, done = count_summaries(counts, wanted, query, count, times_ms)
        assert (done <= wanted).all()
        rows = [row for index in np.flatnonzero(done) for row in row_groups[index]]
        assert groups == counted_singly(rows, query, count, times_ms), text


def test_summaries_answer_a_histogram_except_at_the_edge_of_its_time_range():
    table = extract(SUMMARIZED, Records(SHOP * 300))
    times_ms = np.arange(1800).reshape(3, 600) * 1000
    summaries = CountSummaries(
        [summarize_counts(table, part, np.ones(len(part))) for part in times_ms]
    )
    count = SearchCounting(fields=["service"], interval_ms=900_000)
    query = parse_query("level>=error")
    groups, done = count_summaries(summaries, np.ones(3, bool), query, count, range(5000, 10**9))
    assert done.tolist() == [False, True, True]
    assert groups == {(0, ("mail",)): 150, (900_000, ("mail",)): 450}


def test_summaries_exclude_the_row_groups_that_lack_a_value():
    tables = [extract(SUMMARIZED, Records(values)) for values in (SHOP[:1], SHOP, SHOP[1:])]
    summaries = ValueSummaries([*map(summarize_values, tables)])
    # Summaries do not know their events, in which another letter case does not match.
    for query, is_certain in ("service=mail", True), ("service=MAIL", False):
        verdict = parse_query(query).decide(summaries)
        assert np.array(verdict).tolist() == [[False, False, is_certain], [False, True, True]]


def test_summaries_of_scattered_times_and_many_services_are_small_and_still_count_levels():
    values = [b'{"level":"INFO","service":"s%d"}' % number for number in range(5000)]
    table = extract(SUMMARIZED, Records(values))
    data = summarize_counts(table, np.arange(5000) * 10**10, np.ones(5000))
    assert len(data) + len(summarize_values(table)) < 200
    count = SearchCounting(fields=["level"])
    groups, _ = count_summaries(CountSummaries([data]), np.ones(1, bool), None, count, ALL_TIMES)
    assert groups == {(None, ("INFO",)): 5000}


@pytest.mark.parametrize("seed", range(100))
def test_a_scan_that_counts_in_bulk_can_stop_anywhere(seed, monkeypatch):
    random = Random(seed)
    monkeypatch.setattr(batch_source, "_STRETCH_BYTES", random.choice((16_000, 1 << 20)))
    monkeypatch.setattr(row_counts, "_GROUPS_MAX", random.choice((4, 999)))
    monkeypatch.setattr(selected_rows, "HANDFUL", 4)
    values, headers = odd_lines(random, 80)
    lines = Records([random.choice((value, *SHOP)) for value in values], headers)
    times_ms = [NOW_MS + random.randrange(100) for _ in values]
    records = list(zip(range(80), times_ms, [None] * 80, *lines, strict=True))
    cuts = [0, *sorted(random.sample(range(1, 80), random.choice((0, 4, 50)))), 80]
    batches = [random.choice(FORMATS)(records[low:high]) for low, high in pairwise(cuts)]
    request = pb.SearchSpanRequest(
        query=random.choice(("", "level>=error", odd_query(random, FIELDS[:3]))),
        counts={"counting": random_count(random, FIELDS[:4])},
        since_ms=NOW_MS + 10,
        until_ms=NOW_MS + 90,
        newest_first=random.random() < 0.5,
    )
    request.counts.groups_max = random.choice((3, 999))
    found, chunks, lateness = Counter(), [(0, 80)], random.choice((0, 0.1))
    while chunks:
        request.start_offset, request.end_offset = chunks.pop()
        first, end = bisect_right(cuts, request.start_offset), bisect_left(cuts, request.end_offset)
        source = BatchSource(framed(*batches[first - 1 : end]))
        response = scan(source, request, lambda: random.random() < lateness)
        found += groups_in(response)
        chunks += [(rest.start_offset, rest.end_offset) for rest in response.remaining]
    rows, within = zip(times_ms, parsed(lines), strict=True), range(NOW_MS + 10, NOW_MS + 90)
    assert found == counted_singly(
        rows, parse_query(request.query), request.counts.counting, within
    )


def count_in(values, field, top=0, **options):
    records = [(offset, NOW_MS, None, value, []) for offset, value in enumerate(values)]
    data = framed(*(stored_batch(records[at : at + 10]) for at in range(0, len(values), 10)))
    counts = {"counting": SearchCounting(fields=[field], top=top), "groups_max": 99}
    request = pb.SearchSpanRequest(end_offset=len(values), counts=counts, **options)
    return scan(BatchSource(data), request, bool)


def test_a_count_of_small_unsealed_batches_parses_few_lines(monkeypatch):
    lines = []
    monkeypatch.setattr(
        selected_rows, "ParsedLine", lambda *record: lines.append(record) or ParsedLine(*record)
    )
    response = count_in(SHOP * 2500, "level")
    assert groups_in(response) == {(None, ("INFO",)): 2500, (None, ("ERROR",)): 2500}
    assert len(lines) < 5


def test_a_count_in_bulk_notices_a_field_that_only_one_line_has():
    values = [*SHOP * 99, b'{"n":1}', *SHOP * 99]
    assert count_in(values, "n", probes={"queries": ["n=*"], "hits_only": True}).probes.matched == [
        "n=*"
    ]


def test_a_count_in_bulk_stops_when_it_has_too_many_groups():
    response = count_in([b'{"n":%d}' % number for number in range(9000)], "n")
    assert len(response.counts.groups) == response.remaining[0].start_offset < 3000


@pytest.mark.parametrize(("length", "group_count"), [(4, 1000), (200, 100)])
def test_a_scan_for_the_top_takes_more_groups_if_they_are_short(length, group_count, monkeypatch):
    monkeypatch.setattr(row_counts, "_GROUPS_MAX", 100)
    values = [b'{"n":"%0*d"}' % (length, number) for number in range(1500)]
    response = count_in(values, "n", top=10)
    assert len(response.counts.groups) == response.remaining[0].start_offset == group_count
