"""Counts, statistics, ``===``, lists of fields and exports agree about a line's own values."""

import pytest

from millstream.v1.search_fields_pb2 import FieldList, ListFieldsRequest
from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki.streams import derived_label, label_field
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.numbers import marked
from millstream_server.search.language.series import series_of
from millstream_server.search.results.fields.merge import FieldTotals
from millstream_server.search.results.hits import values_of
from millstream_server.search.scan.counting.counter import GroupCounter, GroupCounts
from millstream_server.search.statistics.partial import plan_for
from millstream_server.search.terms.elements import LineLimits
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch

pytestmark = pytest.mark.slow

ACCESS = '203.0.113.7 - - [31/Jan/2026:12:00:00 +0000] "GET {} HTTP/1.1" 200 9 "{}" "curl"'
URLS = [("/s?v=tea&page=2", "-"), ("/s?v=tea", "-"), ("/s?v=tea", "https://shop.example/s?v=tea")]
NUMBERS = ['{"v":1}', '{"v":1.0}', '{"v":1E0}']
VERSIONS = ['{"v":"2.1"}', '{"v":"2.10"}', "running v=2.10", '{"v":["2.1","2.10"]}']


@pytest.fixture(
    params=[(UnsealedLog, 1), (UnsealedLog, 60), (SealedLog, 60), (ArchivedLog, 60)],
    ids=["few", "many", "sealed", "archived"],
)
def log_of(request, tmp_path):
    """Stores several copies of some lines, and returns the log and the number of copies."""
    kind, copies = request.param

    def store(texts):
        records = [
            (row, NOW_MS, None, text.encode(), []) for row, text in enumerate(texts * copies)
        ]
        batches = [stored_batch(records)]
        return UnsealedLog(batches) if kind is UnsealedLog else kind(tmp_path, batches), copies

    return store


async def count(log, query):
    return sum(group.count for group in (await log.search(query, count={})).counts)


async def statistic(log, text):
    [group] = (await log.search("", count={"statistics": [text]})).counts
    return group.statistics[0].value


async def checked_groups(log):
    """Return the counts by ``v``, after comparing them with the other readers."""
    groups = (await log.search("", count={"fields": ["v"]})).counts
    counts = {group.values[0]: group.count for group in groups}
    totals, listed = FieldTotals(ListFieldsRequest(fields=["v"])), FieldList()
    await log.search("", totals, count={})
    list(totals.write(listed))
    assert {each.value: each.count for each in listed.fields[0].values} == counts
    for group in (*groups, *listed.fields[0].values):
        assert await count(log, group.condition) == group.count, group
    assert await statistic(log, "distinct(v)") == len(groups) == len(counts)
    return counts


def line_of(text, headers=()):
    return ParsedLine("logs", None, text.encode(), headers)


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        (NUMBERS, {"1": 3}),
        (VERSIONS, {"2.1": 2, "2.10": 3}),
        (['{"v":12.0}', '{"v":1e-05}'], {"12.0": 1, "1e-05": 1}),
        (['{"v":2.10}', '{"v":2.1}', '{"v":"2.10"}'], {"2.1": 2, "2.10": 1}),
        (['{"v":[5,5.0,5,7]}'], {"5": 1, "7": 1}),
        ([ACCESS.format(*urls) for urls in URLS], {"tea": 3}),
        (['{"v":503,"msg":"expected v=200"}', "got v=200"], {"503": 1, "200": 1}),
    ],
    ids=["numbers", "versions", "spellings", "numbers and texts", "array", "parameters", "mention"],
)
async def test_counts_conditions_and_the_list_of_fields_have_the_same_groups(
    log_of, texts, expected
):
    log, copies = log_of(texts)
    assert await checked_groups(log) == {name: lines * copies for name, lines in expected.items()}


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (["2.10", "0.250", "[-12.50]"], {"2.10": 1, "0.250": 1, "-12.50": 1}),
        (["2.10", "2.10", "2.1", "2.100", '"2.1"', "2.10"], {"2.10": 6}),
        (["2.10", "2.1", "2.1"], {"2.1": 3}),
        (["2.10", '"2.100"'], {"2.10": 1, "2.100": 1}),
        (["2.10", '"2.10"'], {"2.1": 1, "2.10": 1}),
    ],
)
async def test_the_group_of_a_number_has_its_most_frequent_spelling(log_of, values, expected):
    log, copies = log_of([f'{{"v":{value}}}' for value in values])
    assert await checked_groups(log) == {name: lines * copies for name, lines in expected.items()}


async def test_derived_fields_read_a_padded_number_as_it_is_written(log_of):
    log, _ = log_of(['{"request_time":0.250,"path":2.10}'])
    fields = ["@duration_ms", "@route"]
    [group] = (await log.search("", count={"fields": fields})).counts
    assert group.values == ["250", ""]


async def test_only_three_equals_signs_distinguish_the_notations_of_a_text(log_of):
    log, copies = log_of(NUMBERS + VERSIONS)
    expected = {"v===1": 3, 'v==="1.00"': 3, "v===2.1": 2, "v===2.10": 3, "v=2.1": 4, "v=2.10": 4}
    assert {query: await count(log, query) / copies for query in expected} == expected


@pytest.mark.parametrize("values", [[b"5", b"6"], [b"2.10"]])
async def test_the_condition_of_a_group_finds_numbers_in_headers(values):
    headers = [[("v", value) for value in values], [("v", b"2.1")]]
    records = [(row, NOW_MS, None, b"done", headers[row % 2]) for row in range(200)]
    log = UnsealedLog([stored_batch(records)])
    groups = (await log.search("", count={"fields": ["v"]})).counts
    assert [await count(log, group.condition) for group in groups] == [100] * (len(values) + 1)


async def test_a_sum_includes_the_equal_elements_of_an_array(log_of):
    log, copies = log_of(['{"v":[5,5,7]}', '{"v":[60.000,60.000]}', '{"v":1.50,"msg":"not v=9"}'])
    assert await statistic(log, "sum(v)") == 138.5 * copies


@pytest.mark.parametrize(
    ("text", "is_mention"),
    [
        ("deleting Segment(v=5, a=1),Segment(v=7, a=2)", True),
        ("failed: >\n\tv=5 a=1\n\tv=7 a=2", True),
        ("v=5 msg=up v=7", False),
        ('{"v":5,"v":7}', False),
    ],
)
async def test_every_reader_takes_the_first_value_of_a_repeated_name(log_of, text, is_mention):
    log, copies = log_of([text])
    assert await checked_groups(log) == {"5": copies}
    assert await statistic(log, "sum(v)") == 5 * copies
    assert values_of(line_of(text), ["v"], ()) == {"v": "5"}
    expected = {"v=7": int(not is_mention), "v===7": 0, "v!=5": 0, "v!=7": int(is_mention)}
    assert {query: await count(log, query) / copies for query in expected} == expected


def test_an_export_has_the_own_values_as_they_are_written():
    texts = [ACCESS.format(*URLS[0]), '{"v":[5,5]}', '{"v":1.50,"msg":"v=9"}', '{"v":null}']
    exported = [values_of(line_of(text), ["v"], ()).get("v") for text in texts]
    assert exported == ["tea", "5, 5", "1.50", None]


def test_an_export_keeps_the_order_of_an_array_with_nulls():
    assert values_of(line_of('{"v":[null,1,null,2]}'), ["v"], ()) == {"v": "null, 1, null, 2"}


def test_a_second_scan_tells_the_text_of_a_version_from_a_number():
    counter = GroupCounter([LineField("v")], plan_for(), LineLimits(9), [series_of(["2.1"])])
    counter.add_line(None, 0, line_of("v=2.10"))
    counter.add_groups(GroupCounts({(None, ("2.10",)): 2, (None, (marked("2.10"),)): 5}))
    assert (counter.counts, counter.excluded) == ({(None, (marked("2.10"),)): 5}, {0: 3})


def test_a_mention_does_not_change_the_derived_labels_of_logql():
    text = '{"level":"critical","service":"shop","msg":"saw level=fatal service=pay"}'
    lines = ParsedLines(RawLines.of([text.encode()]))
    for name, label in (("detected_level", "critical"), ("service_name", "shop")):
        assert derived_label(line_of(text), name) == label
        [code], distinct = lines.table([label_field(name)]).cells(label_field(name))
        assert distinct[code] in (label, IRREGULAR)
