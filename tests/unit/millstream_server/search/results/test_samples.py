"""Range aggregations give the same series from lines, from columns and from summaries."""

import json
import math
import statistics
from collections import Counter
from random import Random

import pytest

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.loki.streams import PushedStream, derived_nanos
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.search.logql.calls.searching import scan_filter_of
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.logql.syntax.tree import RangeAggregation
from millstream_server.search.results.samples.merge import SampleTotals
from tests.fakes import json_members
from tests.fakes.odd_pipelines import LABELS, odd_pipeline, pipeline_records
from tests.fakes.parsed_lines import rule
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch
from tests.suites import cases

pytestmark = pytest.mark.slow

MS, SECOND, MINUTE = 10**6, 10**9, 60 * 10**9
START = 1_800_000_000 * SECOND
ALL = '{topic="logs"}'
HISTOGRAM = f"sum by (level, detected_level) (count_over_time({ALL} | drop __error__[1m]))"


def batches_of(lines):
    """Each line is a time, a text, and its labels if it was pushed."""
    records = [
        (at, ns // MS, None, text.encode(), PushedStream(labels).headers(ns % MS) if labels else [])
        for at, (ns, text, labels) in enumerate(lines)
    ]
    return [stored_batch(records[at : at + 100]) for at in range(0, len(records), 100)]


def log_of(texts):
    """A line in each second."""
    lines = [(START + at * SECOND, text, {"app": "a"}) for at, text in enumerate(texts)]
    return UnsealedLog(batches_of(lines))


async def sample(log, text, times_ns=range(START + MINUTE, START + MINUTE + 1)):
    node, summed = parse(text), None
    if not isinstance(node, RangeAggregation):
        node, summed = node.operand, node.grouping
    totals, matrix = SampleTotals(node, times_ns, summed), {}
    chunks = [pb.RemainingSpan(end_offset=log.end)]
    while chunks:
        chunk = chunks.pop()
        request = pb.SearchSpanRequest(
            topic="logs",
            start_offset=chunk.start_offset,
            end_offset=chunk.end_offset,
            logql=scan_filter_of(node.query),
            since_ms=totals.windows.times_ms.start,
            until_ms=totals.windows.times_ms.stop,
            parsers=log.parsers.encoded,
        )
        totals.ask(request)
        response = await log.search_chunk(None, request)
        assert not response.error
        list(totals.add(response))
        chunks += reversed(response.remaining)
    list(totals.write(matrix))
    assert all(list(values) == sorted(values) for values in matrix.values())
    return matrix


async def value(log, text):
    ((found,),) = (values.values() for values in (await sample(log, text)).values())
    return found


def mixed_lines():
    """Produced lines, pushed lines and then both, many of them at the border of a minute."""
    random = Random(1)
    for offset in range(1200):
        time_ns = START + offset // 100 * MINUTE + random.choice([0, 0, 1, 7000, 59_999]) * MS
        text = json.dumps({"level": random.choice(["info", "error"]), "service": "shop"})
        if offset < 400 or (offset >= 800 and offset % 2):
            yield time_ns + derived_nanos("logs", 0, offset), text, {}
        else:
            pod = "p" * 220 + random.choice("aA" if offset > 600 else "a")
            yield time_ns + random.choice([0, 1, 500_000, 999_999]), text, {"pod": pod}


@pytest.fixture(scope="module", params=[UnsealedLog, SealedLog, ArchivedLog])
def mixed(request, tmp_path_factory):
    batches = batches_of(mixed_lines())
    if request.param is UnsealedLog:
        return UnsealedLog(batches)
    return request.param(tmp_path_factory.mktemp("sealed"), batches, files=3)


@pytest.mark.parametrize(
    "shift_ns", cases([0, 1, -1, 500_000, derived_nanos("logs", 0, 150)], default=[0])
)
async def test_a_window_excludes_its_start_and_includes_its_end(mixed, shift_ns):
    random, lines = Random(shift_ns), list(mixed_lines())
    for range_ns, step_ns in [
        (MINUTE, MINUTE),
        (5 * MINUTE, 2 * MINUTE),
        (7 * SECOND, MINUTE),
        (MINUTE + 1, MINUTE),
        (MINUTE, 60 * MINUTE),
    ]:
        mixed.is_late = random.choice([lambda: False, lambda: random.random() < 0.02])
        times_ns, expected = range(START + MINUTE + shift_ns, START + 11 * MINUTE, step_ns), {}
        for time_ns, text, pushed in lines:
            labels = ("detected_level", json.loads(text)["level"]), *pushed.items()
            if ends := [end for end in times_ns if end - range_ns < time_ns <= end]:
                expected.setdefault((*labels, ("topic", "logs")), Counter()).update(ends)
        query = f"sum by (topic, pod, detected_level) (count_over_time({ALL}[{range_ns}ns]))"
        assert await sample(mixed, query, times_ns) == expected


@pytest.mark.parametrize("labels", [{}, {"app": "a", "level": "info"}])
async def test_grafanas_histogram_reads_no_sealed_line(tmp_path, monkeypatch, labels):
    lines = [(START + at * SECOND, '{"level":"info"}', labels) for at in range(600)]
    log, read, read_groups = SealedLog(tmp_path, batches_of(lines)), set(), SealedFile.read_groups

    def noting(file, groups, names):
        read.update(names)
        return read_groups(file, groups, names)

    monkeypatch.setattr(SealedFile, "read_groups", noting)
    (values,) = (await sample(log, HISTOGRAM, range(START, START + 11 * MINUTE, MINUTE))).values()
    assert list(values.values()) == ([1, *[60] * 9, 59] if labels else [60] * 10)
    assert read.isdisjoint({"value", "_line", "headers"}) if labels else not read


@pytest.mark.parametrize(
    ("call", "reference"),
    [
        ("sum_over_time(", sum),
        ("rate(", lambda values: sum(values) / 25),
        ("avg_over_time(", statistics.mean),
        ("min_over_time(", min),
        ("max_over_time(", max),
        ("first_over_time(", lambda values: values[0]),
        ("last_over_time(", lambda values: values[-1]),
        ("stdvar_over_time(", statistics.pvariance),
        ("stddev_over_time(", statistics.pstdev),
        ("quantile_over_time(0.9,", lambda v: statistics.quantiles(v, n=10, method="inclusive")[8]),
    ],
)
async def test_unwrapped_values_are_reduced_in_overlapping_windows(call, reference):
    random = Random(2)
    numbers = [random.uniform(-50, 50) for _ in range(100)]
    log = log_of(f"n={number}" for number in numbers)
    log.is_late = lambda: random.random() < 0.2
    times_ns = range(START + 8 * SECOND, START + 200 * SECOND, 7 * SECOND)
    matrix = await sample(log, f"{call}{ALL} | logfmt | unwrap n [25s] offset 3s)", times_ns)
    ((labels, values),) = matrix.items()
    assert "n" not in dict(labels)
    expected = [reference(numbers[max(0, end - 24) : end + 1]) for end in range(5, 124, 7)]
    assert values == pytest.approx(dict(zip(times_ns, expected, strict=False)))


@pytest.mark.parametrize(
    ("texts", "query", "expected"),
    [
        (["é", "abc"], "bytes_over_time(%s[100s])", 5),
        (["é", "abc"], "bytes_rate(%s[100s])", 0.05),
        (['{"_entry":"abc"}'], "bytes_over_time(%s | unpack [1h])", 3),
        (["n=1m", "n=500ms", "m=1"], "avg_over_time(%s | logfmt | unwrap duration(n) [1h])", 30.25),
        (["n=1KiB", "n=1kB"], "sum_over_time(%s | logfmt | unwrap bytes(n) [1h])", 2024),
        (["n=2", "n=x"], 'avg_over_time(%s | logfmt | unwrap n | __error__="" [1h])', 2),
        (["n=NaN", "n=3 m=1"], "min_over_time(%s | logfmt | unwrap n [1h]) by ()", 3),
        (["n=Inf", "n=-Inf", "n=4"], "quantile_over_time(0.5, %s | logfmt | unwrap n [1h])", 4),
        (["n=Inf", "n=4"], "quantile_over_time(1, %s | logfmt | unwrap n [1h])", math.inf),
        (["n=1", "n=4"], "sum by (n) (sum_over_time(%s | logfmt | unwrap n [1h]))", 5),
        (["{}", "text"], "sum by (app) (count_over_time(%s | json | drop __error__ [1h]))", 2),
        (["{}", "a", "b"], 'count_over_time(%s | json | __error__="JSONParserErr" [1h])', 2),
        (["n=1", "n=2"] * 30, 'sum by () (count_over_time(%s | logfmt != "2" | n > 0 [1h]))', 30),
        (["a", "b"], "sum by (__error__) (count_over_time(%s | json [1h]))", 2),
        (["n=x", "n=1"], 'count_over_time(%s | logfmt | n > 5 | __error__!="" [1h])', 1),
        (["a"] * 60, 'bytes_over_time(%s | line_format "é{{.app}}" [1h])', 180),
        (["a", "b"], 'count_over_time(%s | line_format "{{div 1 0}}" [1h])', 2),
        (["a"], 'count_over_time(%s | line_format "{{div 1 0}}" | __error__!="" [1h])', 1),
        (["a"] * 60, 'count_over_time(%s | line_format "{{__timestamp__}}" |= ":07 +" [1h])', 1),
    ],
)
async def test_the_value_of_a_line(texts, query, expected):
    assert await value(log_of(texts), query % ALL) == expected


@pytest.mark.parametrize(
    "query",
    [
        'count_over_time(%s | logfmt | __error__="" | n > 5 [1h])',
        'count_over_time(%s | logfmt | __error__="" and n > 5 [1h])',
        'sum_over_time(%s | logfmt | unwrap n | __error__!="JSONParserErr" [1h])',
        "sum by (__error__) (sum_over_time(%s | logfmt | unwrap n [1h]))",
        'bytes_over_time(%s | line_format "{{div 1 .n}}" [1h])',
    ],
)
async def test_an_error_that_a_query_has_not_asked_for_still_fails_it(query):
    with pytest.raises(LogQLError, match="pipeline error"):
        await sample(log_of(["n=x"] * 60), query % ALL)


def odd_aggregation(random):
    query = odd_pipeline(random)
    by = f"by ({', '.join(random.sample((*LABELS, '__error__'), 2))})"
    ending = random.choice(('| __error__=""', '| __error__!=""', "| drop __error__", ""))
    if random.random() < 0.5:
        call = f"{random.choice(('rate', 'bytes_over_time'))}({query} {ending} [20s])"
        return random.choice((call, f"sum {by} ({call})", f"sum {by} ({call})"))
    function = random.choice(("sum", "avg", "min", "max", "first", "last", "stdvar", "quantile"))
    unwrapped = random.choice(("n", "n", "a_b", "duration(n)"))
    share = "0.7, " if function == "quantile" else ""
    parser = random.choice(("| json", "| logfmt", ""))
    call = (
        f'{function}_over_time({share}{query} {parser} | unwrap {unwrapped} | __error__="" [20s])'
    )
    return call if function == "sum" else f"{call} {random.choice((by, by, ''))}"


async def outcome(log, query):
    try:
        matrix = await sample(log, query, range(START, START + MINUTE, 15 * SECOND))
    except LogQLError as error:
        return {str(error): 0}
    return {(labels, end): value for labels in matrix for end, value in matrix[labels].items()}


@pytest.mark.parametrize("seed", cases(range(10), default=[0]))
async def test_samples_in_bulk_equal_those_of_single_lines(seed, monkeypatch):
    random = Random(seed)
    values, headers = pipeline_records(random, 200)
    times_ms = sorted(START // MS + 1000 * random.randrange(60) for _ in values)
    records = [(at, times_ms[at], None, values[at], headers[at]) for at in range(200)]
    log = UnsealedLog([stored_batch(records)])
    collector = "millstream_server.search.results.samples.collector"
    for _ in range(15):
        query = odd_aggregation(random)
        monkeypatch.setattr(f"{collector}._STATE_BYTES_MAX", random.choice((1 << 20, 6000)))
        monkeypatch.setattr(f"{collector}.HANDFUL", 200)
        expected = await outcome(log, query)
        monkeypatch.setattr(f"{collector}.HANDFUL", 0)
        assert await outcome(log, query) == pytest.approx(expected, nan_ok=True), query


def json_panel(random):
    labels = random.choice((json_members.LABELS, json_members.USUAL_LABELS))

    def label_filter():
        value = random.choice(('="shop"', '!=""', '=""', '=~"(?i)e.*|7"', ">7", "<=200"))
        return f"| {random.choice(labels)}{value}"

    stages = [
        random.choice(("", "", "", "", '|= "shop"', "| drop zone, host", '| line_format "{{.n}}"')),
        "| json",
        *(label_filter() for _ in range(random.randrange(3))),
        random.choice(("", "", "", "| label_format n=a_b", '| line_format "{{.n}}" |= "7"')),
        random.choice(('| __error__=""', '| __error__=""', "| drop __error__", "")),
    ]
    query = random.choice((ALL, '{app="shop"}', '{detected_level="error"}')) + " ".join(stages)
    call = random.choice(("rate(%s", "bytes_rate(%s", 'sum_over_time(%s | unwrap n | __error__=""'))
    return query, f"sum by ({random.choice(labels)}) ({call % query} [20s]))"


@pytest.fixture
def line_reads(monkeypatch):
    """The row groups whose lines have been read."""
    found, read_groups = [], SealedFile.read_groups

    def noting(file, groups, names):
        found.extend(groups if {"value", "_line"} & {*names} else ())
        return read_groups(file, groups, names)

    monkeypatch.setattr(SealedFile, "read_groups", noting)
    return found


@pytest.mark.parametrize("seed", cases(range(24), default=[0, 1]))
async def test_json_gives_the_same_results_on_sealed_and_unsealed_lines(seed, tmp_path, line_reads):
    random = Random(seed)
    odd_share = (0, 0.15, 0.002, 0.03)[seed % 4]
    values, headers = json_members.member_records(random, 600, odd_share)
    records = [(at, START // MS + 75 * at, None, values[at], headers[at]) for at in range(600)]
    batches = [stored_batch(records[at : at + 100]) for at in range(0, 600, 100)]
    parsers = ParserSet([rule(format="<level>|<N>|<message>")] if seed % 3 == 2 else [])
    unsealed = UnsealedLog(batches)
    sealed = SealedLog(tmp_path, batches, files=2, group_bytes=10_000, parsers=parsers)
    unsealed.parsers = parsers
    without_lines = 0
    for _ in range(12):
        query, panel = json_panel(random)
        sealed.restart_worker()
        line_reads.clear()
        expected = await outcome(unsealed, panel)
        assert await outcome(sealed, panel) == pytest.approx(expected, nan_ok=True), panel
        without_lines += bool(expected) and not line_reads
        logql = scan_filter_of(parse(query))
        hits = [(await log.search(logql=logql)).hits for log in (sealed, unsealed)]
        assert hits[0] == hits[1], query
    assert without_lines or odd_share


@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
async def test_a_json_panel_reads_only_the_row_groups_with_labels_that_no_column_has(
    kind, tmp_path, line_reads
):
    def text(at):
        members = {"level": ("info", "error")[at % 2], "res": {"code": 200}, "ms": at % 20}
        rare = {100: {"rare_key": None}, 700: {"res_code": 500}}.get(at, {})
        return "starting" if at % 50 == 49 else json.dumps(rare | members)

    lines = [(START + at * MS + 1, text(at), {"app": "a"}) for at in range(1000)]
    log = kind(tmp_path, batches_of(lines))
    line_reads.clear()
    query = 'sum by (%s) (count_over_time({app="a"} | json | __error__="" | %s [1m]))'

    async def counts(label, condition):
        matrix = await sample(log, query % (label, condition))
        return {labels[0][1]: sum(values.values()) for labels, values in matrix.items()}

    assert await counts("level", "ms >= 10") == {"info": 250, "error": 240}
    assert await counts("app", 'level="error"') == {"a": 480}
    assert not line_reads
    assert await counts("res_code", 'level="info"') == {"200": 499, "500": 1}
    assert len(set(line_reads)) == 1


async def test_the_usual_dashboard_query_processes_no_single_line(monkeypatch):
    log = log_of(json.dumps({"msg": "paid", "n": at % 2, "ms": at}) for at in range(100))
    monkeypatch.delattr("millstream_server.search.results.samples.collector._SampleCollector.add")
    query = 'sum by (n) (sum_over_time({app="a"} |= "paid" | json | ms >= 10 | unwrap ms [1m]))'
    matrix = await sample(log, query)
    assert [list(matrix[(("n", n),)].values()) for n in "01"] == [[910], [875]]


async def test_a_quantile_of_many_distinct_values_is_within_one_percent():
    log = UnsealedLog(batches_of((START, f"n={number}", {}) for number in range(2001)))
    found = await value(log, f"quantile_over_time(0.9, {ALL} | logfmt | unwrap n [1h])")
    assert found == pytest.approx(1800, rel=0.01)


async def test_a_sum_of_maxima_keeps_its_series_apart():
    query = f"sum by (app) (max_over_time({ALL} | logfmt | unwrap n [1h]))"
    assert len(await sample(log_of(["n=1 m=1", "n=2 m=2"]), query)) == 2


async def test_absence_has_the_labels_of_the_equality_matchers():
    query = 'absent_over_time({app="a", pod!="b"}[1m])'
    matrix = await sample(log_of(["x"]), query, range(START - MINUTE, START + 2 * MINUTE, MINUTE))
    assert matrix == {(("app", "a"),): {START - MINUTE: 1, START + MINUTE: 1}}


@pytest.mark.parametrize(
    ("query", "kind"),
    [
        ("sum by (topic) (count_over_time(%s | json [1h]))", "JSONParserErr"),
        ("sum_over_time(%s | logfmt | unwrap n [1h])", "SampleExtractionErr"),
    ],
)
async def test_a_line_with_an_error_fails_the_query(query, kind):
    with pytest.raises(LogQLError, match=f'{kind} in the line at offset 1 .* __error__=""'):
        await sample(log_of(["{}", "n=x"]), query % ALL)


async def test_too_many_points_fail_the_query():
    log, times_ns = log_of(f"n={n}" for n in range(60)), range(START, START + 180 * MINUTE, SECOND)
    with pytest.raises(LogQLError, match="more than 500,000 points"):
        await sample(log, f"rate({ALL} | logfmt [1d])", times_ns)


async def test_series_that_need_too_much_memory_fail_the_query():
    wide = dict.fromkeys(map("key{}".format, range(200)), "x")
    log = UnsealedLog(batches_of((START, json.dumps(wide | {"n": n}), {}) for n in range(2000)))
    with pytest.raises(LogQLError, match="more than 64 MiB"):
        await sample(log, f"rate({ALL} | json [1d])")
