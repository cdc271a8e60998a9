"""Listings of problems: their occurrences, their consequences and their limits."""

import json
from collections import Counter, defaultdict
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import astuple

from millstream.v1 import search_patterns_pb2 as pb
from millstream.v1.search_service_pb2 import ListPatternsResponse
from millstream_server.dashboards.overview import overview
from millstream_server.logs.fields.traces.ids import TRACE_ID_NAMES
from millstream_server.sealing.columns import derived_blocks
from millstream_server.search.list_patterns import read_examples
from millstream_server.search.results.patterns import collector, links
from millstream_server.search.results.patterns.examples import DeferredExamples
from millstream_server.search.results.patterns.merge import PatternListing
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.sealed_files import rows_in
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch
from tests.unit.millstream_server.logs.fields.stack_traces.test_exceptions import SPELLINGS
from tests.unit.millstream_server.logs.patterns import test_problems as incidents
from tests.unit.millstream_server.logs.patterns.test_causes import CHAINS, chain_of
from tests.unit.millstream_server.sealing.columns.test_cell_blocks import GOLDEN, golden

pytestmark = pytest.mark.slow

PAY = "KeyError @ pay (api.py)"
SHARE = "ZeroDivisionError @ share (api.py)"
START_MS = NOW_MS - 3_600_000


def traceback(kind, function, number=7):
    return (
        f'Traceback (most recent call last):\n  File "/app/api.py", line {number}, in {function}\n'
        f"    run()\n{kind}: value {number}"
    )


RAISED = {PAY: traceback("KeyError", "pay"), SHARE: traceback("ZeroDivisionError", "share")}


def error(text, trace=None, at_ms=0, level="error", **fields):
    """Return a line with a message, or with the exception that has this template."""
    line = {"level": level, "message": text, "trace_id": trace, **fields}
    if text in RAISED:
        line |= {"message": "request failed", "exception": RAISED[text]}
    return START_MS + at_ms, {name: value for name, value in line.items() if value is not None}


def span(text, trace, at_ms=0, duration_ms=20):
    return error(text, trace, at_ms, span_kind="server", duration_ms=duration_ms, status=500)


def trace_id(number):
    return f"{0xABC0_0000_0000_0000 + number:032x}"


async def listed(cluster, query="", memory_bytes=1 << 24, **fields):
    examples = DeferredExamples()
    request = pb.ListPatternsRequest(query=query, problems=True, **fields)
    listing = PatternListing(request, NOW_MS, memory_bytes, examples)
    scanned = await cluster.search(query, listing, count={}, since=fields.get("since"))
    list(listing.finish())
    while examples.requests:
        await read_examples(examples, cluster)
    result = ListPatternsResponse()
    for response in listing.responses(scanned.progress):
        result.ClearField("progress")
        result.MergeFrom(response)
    return result


def figures(result):
    """Return the occurrences, the lines and the consequences of each problem."""
    return {
        found.template: (
            found.problem.occurrences,
            found.count,
            {each.template: each.count for each in found.problem.consequences},
        )
        for found in result.patterns
    }


def listed_lines(result):
    return sum(lines + sum(others.values()) for _, lines, others in figures(result).values())


async def test_a_line_and_its_span_in_another_topic_are_one_occurrence_with_consequences():
    short = [trace_id(number).lstrip("0").upper() for number in range(3)]
    logs = [
        error(PAY, trace, 100 * at + 5, "fatal", version="1.9") for at, trace in enumerate(short)
    ]
    logs += [error("Answered", trace, 900, status=500) for trace in short]
    logs += [error(PAY, at_ms=60_000, level=None, release="2.0"), error("Paid", level="info")]
    logs += [error(PAY, level="warn")]
    spans = [span(PAY, trace_id(number), 100 * number) for number in range(3)]
    cluster = MemoryCluster(logs=[logs[::2], logs[1::2]], traces=[spans])
    result = await listed(cluster)
    assert figures(result) == {PAY: (4, 7, {"Answered": 3})}
    [found] = result.patterns
    assert (found.problem.exception_type, found.problem.place) == ("KeyError", "pay (api.py)")
    assert found.problem.versions == ["2.0", "1.9"]
    assert (found.first_ms, found.last_ms) == (START_MS, START_MS + 60_000)
    assert (found.example.trace_id, found.example.text) == (
        short[2],
        "request failed: KeyError: value 7",
    )
    assert len((await cluster.search(found.query)).hits) == 7
    assert len((await cluster.search(found.problem.consequences[0].query)).hits) == 3
    assert (result.summary.lines, result.summary.has_problems) == (10, True)
    assert not result.progress.warnings


@pytest.mark.parametrize("requests", [1, 200])
@pytest.mark.parametrize("kind", [str, int])
async def test_the_decimal_id_of_datadog_links_a_line_to_its_span(kind, requests):
    lines = []
    for number in range(0xABC << 52, (0xABC << 52) + requests):
        lines += [span(PAY, f"{number:032x}"), error("Failed", dd={"trace_id": kind(number)})]
    result = await listed(MemoryCluster(logs=[lines]))
    assert figures(result) == {PAY: (requests, requests, {"Failed": requests})}


@pytest.mark.parametrize("requests", [1, 30, 200])
@pytest.mark.parametrize("name", TRACE_ID_NAMES[1:])
async def test_every_usual_name_of_a_trace_id_links_errors(name, requests):
    lines = []
    for number in range(requests):
        lines += [span(PAY, trace_id(number)), error(PAY, "-", 5000, **{name: trace_id(number)})]
        lines += [error(f"Answered {name}={trace_id(number)}")]
        lines += [error("Disk full", **{name: value}) for value in ("0", {"a": 1})]
    result = await listed(MemoryCluster(logs=[lines]))
    assert figures(result) == {
        PAY: (requests, 2 * requests, {f"Answered {name}=<*>": requests}),
        "Disk full": (2 * requests, 2 * requests, {}),
    }
    examples = {each.template: each.example.trace_id for each in result.patterns}
    assert examples == {PAY: trace_id(requests - 1), "Disk full": ""}


async def test_two_bugs_in_one_request_stay_two_problems():
    trace = trace_id(1)
    lines = [error(SHARE, trace, 9), error(PAY, trace, 5), error("Answered", trace, 1)]
    assert figures(await listed(MemoryCluster(logs=[lines]))) == {
        PAY: (1, 1, {"Answered": 1}),
        SHARE: (1, 1, {}),
    }


@pytest.mark.parametrize(("source", "case"), incidents.PROBLEMS)
async def test_a_failed_request_of_a_real_framework_is_one_occurrence(source, case):
    path = Path(incidents.__file__).parent / f"incidents/{source}.json"
    result = await listed(MemoryCluster(logs=[json.loads(path.read_text())[case]]))
    [found] = result.patterns
    assert found.template.startswith(incidents.PROBLEMS[source, case])
    # Node's request was also printed to the console, without its trace ID.
    assert found.problem.occurrences == 1 + (source == "node")
    assert listed_lines(result) == result.summary.lines


@pytest.mark.parametrize(("case", "missing", "origin"), CHAINS)
async def test_a_failure_in_a_chain_of_services_is_one_problem_of_its_origin(case, missing, origin):
    lines = [(START_MS + at_ms, value) for at_ms, value in chain_of(case, missing)]
    result = await listed(MemoryCluster(logs=[lines]))
    assert [(each.template, each.problem.occurrences) for each in result.patterns] == [(origin, 1)]
    assert listed_lines(result) == len(lines)


async def test_the_overview_lists_an_exception_without_a_level():
    [panel] = (each for each in overview().panels if each.problems)
    lines = [error(PAY, level=None), error("Paid", level=None), error(SHARE, level="warn")]
    assert figures(await listed(MemoryCluster(logs=[lines]), panel.query)) == {PAY: (1, 1, {})}


async def test_a_failure_without_an_exception_or_a_trace_id_is_a_problem():
    lines = [error("Disk full"), error("Disk full", "0" * 32), error("Disk full", "-")]
    lines += [error(PAY, "0" * 32), error(PAY, trace_id(1)), error("Disk full", trace_id(1), 50)]
    result = await listed(MemoryCluster(logs=[lines]))
    assert figures(result) == {"Disk full": (3, 3, {}), PAY: (2, 2, {"Disk full": 1})}
    disk = result.patterns[0]
    assert (disk.last_ms, disk.example.offset, disk.example.text) == (START_MS, 2, "Disk full")
    assert disk.example.trace_id == disk.problem.exception_type == disk.problem.place == ""


async def test_a_request_without_an_exception_is_one_problem_under_its_own_message():
    first, second = trace_id(1), trace_id(2)
    lines = [error("Card declined", first, 5)]
    for trace in (first, second):
        lines += [span("Checkout", trace), span("Checkout http send", trace)]
        lines += [error("Answered", trace, status=500)]
    assert figures(await listed(MemoryCluster(logs=[lines]))) == {
        "Card declined": (1, 1, {"Checkout": 1, "Checkout http send": 1, "Answered": 1}),
        "Checkout": (1, 1, {"Checkout http send": 1, "Answered": 1}),
    }


async def test_a_pattern_is_not_its_own_consequence():
    lines = [
        error(f"Read no stock of {item}", trace_id(1)) for item in ("tea", "mug", "pot", "cup")
    ]
    assert figures(await listed(MemoryCluster(logs=[lines]))) == {
        "Read no stock of <*>": (1, 4, {})
    }


@pytest.mark.parametrize(
    ("logged_ms", "is_logged_in_span", "occurrences"),
    [
        ((21, 31, 41), False, 3),
        ((19, 29, 39), False, 3),
        ((21, 31, 41, 42), False, 4),
        ((-5, 31, 5000), False, 5),
        ((21, 31, 41), True, 6),
    ],
)
async def test_an_exception_that_is_logged_just_outside_its_span_counts_once(
    logged_ms, is_logged_in_span, occurrences
):
    lines = [span(PAY, trace_id(number), 10 * number) for number in range(3)]
    lines += [error(PAY, trace_id(number)) for number in range(3) if is_logged_in_span]
    lines += [error(PAY, at_ms=at_ms) for at_ms in logged_ms]
    result = await listed(MemoryCluster(logs=[lines]))
    assert figures(result) == {PAY: (occurrences, len(lines), {})}


async def test_only_the_latest_versions_are_listed_and_a_protocol_is_none():
    lines = [error(PAY, at_ms=at, **{"service.version": f"v{at}"}) for at in range(30)]
    lines += [error("Answered", version="HTTP/1.1")]
    raised, answered = (await listed(MemoryCluster(logs=[lines[::2], lines[1::2]]))).patterns
    assert raised.problem.versions == [f"v{at}" for at in range(29, 19, -1)]
    assert raised.problem.has_more_versions
    assert (answered.problem.versions, answered.problem.has_more_versions) == ([], False)


@pytest.mark.parametrize(("count", "has_more"), [(2, False), (50, False), (60, True)])
async def test_a_problem_lists_its_services(count, has_more):
    lines = [
        error(PAY, trace_id(at) if at % 2 else None, at, service=f"s{at}") for at in range(count)
    ]
    [found] = (await listed(MemoryCluster(logs=[lines]))).patterns
    assert found.problem.services == [f"s{at}" for at in reversed(range(count))][:50]
    assert (found.problem.has_more_services, found.problem.occurrences) == (has_more, count)


@pytest.mark.parametrize(
    "form", ["GET {}/<int:order>", "GET /a/{}/{{id}} http send", "PUT /a/{}/:id"]
)
async def test_the_spans_of_different_routes_are_different_problems(form):
    routes = [form.format(name) for name in ("refund", "voucher", "wishlist", "alpha", "bravo")]
    spans = [span(route, trace_id(number)) for number, route in enumerate(routes)]
    assert figures(await listed(MemoryCluster(logs=[spans]))) == dict.fromkeys(routes, (1, 1, {}))


async def test_a_former_consequence_that_occurs_alone_is_new():
    lines = [error(PAY, trace_id(1)), error("Answered", trace_id(1))]
    lines += [error(PAY, trace_id(2), 3_500_000), error("Answered", trace_id(3), 3_500_000)]
    result = await listed(MemoryCluster(logs=[lines]), new_since="10m")
    assert [(each.template, each.change) for each in result.patterns] == [
        ("Answered", pb.PATTERN_CHANGE_NEW)
    ]


async def test_patterns_beyond_the_limit_on_consequences_are_problems(monkeypatch):
    monkeypatch.setattr(links, "_CONSEQUENCES_MAX", 1)
    lines = [error(text, trace_id(1)) for text in (PAY, "Answered", "Rolled back")]
    assert figures(await listed(MemoryCluster(logs=[lines]))) == {
        PAY: (1, 1, {"Answered": 1}),
        "Rolled back": (1, 1, {}),
    }


async def test_traces_beyond_the_memory_limit_are_reported_and_no_error_is_lost():
    lines = [error(text, trace_id(at), at) for at in range(400) for text in (PAY, "Answered")]
    cluster = MemoryCluster(logs=[lines[at : at + 100] for at in range(0, 800, 100)])
    result = await listed(cluster, memory_bytes=40_000)
    assert 400 < result.summary.unlinked_lines < 800
    assert (listed_lines(result), result.summary.ungrouped_lines) == (800, 0)
    assert figures(result)[PAY][:2] == (400, 400)
    assert "did not fit into the broker's memory" in result.progress.warnings[0]


async def test_a_flood_of_diverse_errors_is_cut_and_every_line_is_accounted_for():
    random = Random(1)
    texts = [
        " ".join("".join(random.choices("klmpqvwxz", k=8)) for _ in range(6)) for _ in range(150)
    ]
    lines = [error(f"Got {text}", trace_id(at)) for at, text in enumerate(2 * texts)]
    result = await listed(MemoryCluster(logs=[lines[:150], lines[150:]]), memory_bytes=200_000)
    assert result.summary.ungrouped_lines
    assert listed_lines(result) + result.summary.ungrouped_lines == 300


def overwrite(paths, disk, source):
    for old, new in zip(astuple(source.paths), astuple(paths), strict=True):
        Path(new).write_bytes(disk.files.content(old))


@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
async def test_no_error_in_a_file_of_version_0_6_is_new_after_the_upgrade(kind, tmp_path):
    """Release 0.6.0 has sealed real incidents, and stack traces whose signatures have changed."""
    disk, source = golden(GOLDEN.with_name("errors-0.6"), 99)
    batches = disk.filled(source)
    values = [row["value"] for row in rows_in(batches)]
    values.append(json.dumps(error("Unseen")[1]).encode())
    batches.append(
        stored_batch([(99 + at, NOW_MS, None, value, []) for at, value in enumerate(values)])
    )
    log = kind(tmp_path, batches, files=2, group_bytes=1 << 22)
    overwrite(log.segments[range(99)], disk, source)
    log.may_need_refresh = True
    found = await listed(log, new_since="10m", include_unchanged=True)
    expected = await listed(UnsealedLog(batches), new_since="10m", include_unchanged=True)
    assert (found.patterns, found.summary) == (expected.patterns, expected.summary)
    assert {*SPELLINGS} < {each.template for each in found.patterns}
    new = [each.template for each in found.patterns if each.change == pb.PATTERN_CHANGE_NEW]
    assert (new, found.progress.warnings) == (["Unseen"], [])


def random_errors(random):
    """Return lines, and for each error its template, trace, time, kind, version and offset."""
    lines = []
    errors = []
    for offset, at_ms in enumerate(random.sample(range(3_000_000), 400)):
        text = random.choice((PAY, SHARE, *2 * ("Answered", "Rolled back", "Checkout")))
        number = random.choice((None, *random.sample(range(90), 3)))
        trace = random.choice((None, "-"))
        if number is not None:
            trace = random.choice((trace_id(number), trace_id(number)[16:].upper()))
        level = random.choice(
            ("error", "error", "info", "fatal" if text in RAISED else "error", None)
        )
        # An untraced line is never close to a span of its exception, which has its own test.
        kind = 0 if text in RAISED else random.randrange(3)
        fields = ({}, {"span_kind": "server", "duration_ms": 3}, {"status": 200})[kind]
        version = random.choice((None, "1.0", "1.1", "2.0"))
        lines.append(error(text, trace, at_ms, level, version=version, **fields))
        if level in ("error", "fatal") or (level is None and text in RAISED):
            errors.append((text, number, START_MS + at_ms, kind, version, offset))
    return lines, errors


def modelled(errors):
    """Return the errors and the consequences of each problem, by looking at one error at a time."""
    own = defaultdict(list)
    consequences = defaultdict(Counter)
    for each in errors:
        text, trace = each[:2]
        related = [other for other in errors if trace is not None and other[1] == trace] or [each]
        raised = [other for other in related if other[0] in RAISED]
        # Of the spans of servers, the latest one is the cause.
        cause = min(raised or related, key=lambda it: (it[3], -it[2] if it[3] == 1 else it[2]))[0]
        if text in RAISED or text == cause:
            own[text].append(each)
        else:
            consequences[cause][text] += 1
    return own, consequences


@pytest.mark.parametrize("seed", range(10))
async def test_each_error_is_in_one_problem_or_is_a_consequence_in_every_tier(
    seed, tmp_path, monkeypatch
):
    random = Random(seed)
    lines, errors = random_errors(random)
    records = [(at, ms, None, json.dumps(line).encode(), []) for at, (ms, line) in enumerate(lines)]
    batches = [stored_batch(records[at : at + 50]) for at in range(0, len(records), 50)]
    tier = ("partitions", "unsealed", "stored patterns", "no stored patterns", "archived")[seed % 5]
    monkeypatch.setattr(derived_blocks, "_ROWS_MIN", 10**6 if tier == "no stored patterns" else 1)
    if seed >= 5:
        monkeypatch.setattr(collector, "_ERROR_LINES_MAX", 30)
        monkeypatch.setattr(collector, "_PORTION_LINES", 60)
    if tier == "partitions":
        cluster = MemoryCluster(logs=[lines[:100], lines[100:200]], traces=[lines[200:]])
    elif tier == "unsealed":
        cluster = UnsealedLog(batches)
    else:
        kind = ArchivedLog if tier == "archived" else SealedLog
        cluster = kind(tmp_path, batches, files=2, group_bytes=random.choice((6000, 60_000)))
    result = await listed(cluster, new_since="30m", include_unchanged=True)
    own, consequences = modelled(errors)
    assert listed_lines(result) == result.summary.lines == len(errors)
    assert sorted(each.template for each in result.patterns) == sorted(own)
    summary = result.summary
    for found in result.patterns:
        _, traces, times_ms, _, versions, _ = zip(*own[found.template], strict=True)
        occurrences = len({*traces} - {None}) + traces.count(None)
        expected = occurrences, len(traces), consequences[found.template]
        assert figures(result)[found.template] == expected
        assert (found.first_ms, found.last_ms) == (min(times_ms), max(times_ms))
        assert found.recent_count == sum(each >= summary.new_since_ms for each in times_ms)
        trend = Counter(
            (ms - summary.trend_start_ms) // summary.trend_interval_ms for ms in times_ms
        )
        assert Counter(dict(enumerate(found.trend))) == trend
        by_time = sorted(zip(times_ms, versions, strict=True), reverse=True)
        assert found.problem.versions == [*dict.fromkeys(each for _, each in by_time if each)]
        traced = (each for each in own[found.template] if each[1] is not None)
        _, example = lines[max(traced, key=lambda each: each[2])[-1]]
        assert found.example.trace_id == example["trace_id"]
        assert found.example.text.startswith(example["message"])
    assert not result.progress.warnings
