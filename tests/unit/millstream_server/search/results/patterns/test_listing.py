"""Patterns from scans in memory: their queries, their limits and their changes."""

import json
from random import Random

import pytest

from millstream.v1 import search_patterns_pb2 as pb
from millstream.v1.search_service_pb2 import ListPatternsResponse
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanRequest
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.patterns.signatures import example_of, signature_of
from millstream_server.search.results import portions
from millstream_server.search.results.patterns import collector
from millstream_server.search.results.patterns.merge import PatternListing
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.odd_lines import SAMPLE_TEXTS, odd_lines
from tests.fakes.sealed_search import SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch
from tests.log_formats import WRAPPERS
from tests.unit.millstream_server.logs.patterns.test_frame_folders import IN_VIEWS, raised_in

pytestmark = pytest.mark.slow

WORDS = (
    "tea",
    "Tea",
    "mug",
    "pot",
    "cup",
    "jar",
    "7",
    "failed",
    "user",
    "茶",
    "ß",
    "<*>",
    "a*",
    "OR",
)


async def listed(cluster, query="", memory_bytes=1 << 24, **fields):
    listing = PatternListing(pb.ListPatternsRequest(query=query, **fields), NOW_MS, memory_bytes)
    scanned = await cluster.search(query, listing, count={}, since=fields.get("since"))
    list(listing.finish())
    result = ListPatternsResponse()
    for response in listing.responses(scanned.progress):
        result.ClearField("progress")
        result.MergeFrom(response)
    return result


async def check_queries(cluster, result, query=""):
    """Each matching line must be found by exactly one pattern, whose figures describe its hits."""
    offsets, summary = [], result.summary
    for pattern in result.patterns:
        records = [hit.record for hit in (await cluster.search(pattern.query)).hits]
        assert len(records) == pattern.count, pattern.query
        trend = [0] * len(pattern.trend)
        for record in records:
            trend[(record.timestamp_ms - summary.trend_start_ms) // summary.trend_interval_ms] += 1
        assert pattern.trend == trend
        assert pattern.first_ms == records[0].timestamp_ms
        assert pattern.last_ms == records[-1].timestamp_ms
        assert pattern.example.offset == records[-1].offset
        offsets += [record.offset for record in records]
    assert sorted(offsets) == sorted(
        hit.record.offset for hit in (await cluster.search(query)).hits
    )


def line(message, level="error", minutes_ago=0):
    return NOW_MS - round(60_000 * minutes_ago), {"level": level, "message": message}


def name(random):
    return "".join(random.choices("klmpqvwxz", k=8))


def overlapping_lines(random, count):
    """Return messages from few words, so that the templates of their clusters overlap."""
    form = random.choice(("Sold {} {} {}", "Sold the {} for {}: {}", 'a={} \\ "{} {}'))
    choices = [random.sample(WORDS, random.randint(2, 9)) for _ in range(3)]
    return [
        line(
            form.format(*map(random.choice, choices)), random.choice(("info", "info", "audit")), age
        )
        for age in random.sample(range(500), count)
    ]


@pytest.mark.parametrize("seed", range(12))
async def test_the_queries_of_overlapping_patterns_find_exactly_their_lines(seed):
    random = Random(seed)
    cluster, query = (
        MemoryCluster(logs=[overlapping_lines(random, 80)]),
        random.choice(("", "tea OR p")),
    )
    result = await listed(
        cluster, query, new_since=random.choice(("", "6h")), include_unchanged=True
    )
    await check_queries(cluster, result, query)


@pytest.mark.parametrize("seed", range(4))
async def test_queries_are_exact_for_every_format_whether_sealed_or_not(seed, tmp_path):
    random = Random(seed)
    texts = [random.choice([str, *WRAPPERS.values()])(text) for text in SAMPLE_TEXTS]
    texts = [random.choice(list(MUTATIONS.values()))(random, text) for text in texts]
    values = [*(text.encode() for text in texts), *odd_lines(random, 30).values]
    records = [(at, NOW_MS + 999 * at, None, value, []) for at, value in enumerate(values)]
    batches = [stored_batch(records[at : at + 10]) for at in range(0, len(records), 10)]
    sealed = SealedLog(tmp_path, batches, files=2)
    result = await listed(sealed)
    assert result.patterns == (await listed(UnsealedLog(batches))).patterns
    await check_queries(sealed, result)


@pytest.mark.parametrize(("copied_lines", "parsed_lines"), [(0, 0), (250, 0), (250, 250)])
async def test_examples_show_the_message_the_status_and_the_service_of_their_lines(
    copied_lines, parsed_lines, monkeypatch
):
    monkeypatch.setattr(collector, "_FEW_LINES", parsed_lines)
    monkeypatch.setattr(portions, "_FEW_LINES", copied_lines)
    random = Random(1)
    values = [text.encode() for text in SAMPLE_TEXTS]
    for service in (None, "null", ["web", "shop"], "shop", 7):
        values += [
            json.dumps(
                {"msg": f"GET /{name(random)} HTTP/1.1", "service": service, "status": 7}
            ).encode()
            for _ in range(12)
        ]
    headers = [random.choice(([], [("service", b"cart")])) for _ in values]
    records = [(at, NOW_MS, None, value, headers[at]) for at, value in enumerate(values)]
    request = SearchSpanRequest(topic="logs", end_offset=len(values), signatures={})
    response = await UnsealedLog([stored_batch(records)]).search_chunk(None, request)
    assert len(response.signatures.counts) > 60
    for count in response.signatures.counts:
        example = count.example
        parsed = ParsedLine("", None, values[example.offset], headers[example.offset])
        assert signature_of(parsed) == (count.level, count.text)
        assert example.text == example_of(parsed)
        assert example.service == (LineField("service").read(parsed).main_text or "")


@pytest.mark.parametrize("backwards", [False, True])
async def test_a_scan_stops_at_the_last_signature_that_fits(backwards, monkeypatch):
    monkeypatch.setattr(collector, "_SIGNATURES_MAX", 3)
    monkeypatch.setattr(portions, "_FEW_LINES", 0)
    texts = [b"a", b"a", b"b", b"c", b"a", b"d", b"e", b"e", b"e"]
    records = [(at, NOW_MS + at, None, text, []) for at, text in enumerate(texts)]
    request = SearchSpanRequest(end_offset=len(texts), signatures={}, newest_first=backwards)
    response = await UnsealedLog([stored_batch(records)]).search_chunk(None, request)
    found = {
        count.text: (*count.counts, count.example.offset) for count in response.signatures.counts
    }
    if backwards:
        assert found == {"e": (3, 8), "d": (1, 5), "a": (1, 4)}
    else:
        assert found == {"a": (3, 4), "b": (1, 2), "c": (1, 3)}


@pytest.mark.parametrize("seed", range(10))
async def test_patterns_do_not_depend_on_order_partitions_or_the_ends_of_scans(seed):
    random = Random(seed)
    lines = overlapping_lines(random, 100)
    whole = await listed(MemoryCluster(logs=[lines]))
    random.shuffle(lines)
    cluster = MemoryCluster(logs=[lines[:30], lines[30:]])
    cluster.is_late = lambda: random.random() < 0.1
    divided = await listed(cluster)
    for pattern in (*whole.patterns, *divided.patterns):
        pattern.example.partition = pattern.example.offset = 0
    assert divided.patterns == whole.patterns


@pytest.mark.parametrize(
    ("form", "values", "template"),
    [
        ("Read stock of {}", "tea mug pot cup", "Read stock of <*>"),
        ("Moved the {0} to shelf {0} today", "tea mug pot cup", "Moved the <*> to shelf <*> today"),
        ("Login of user {}", "kim ann", "Login of user <*>"),
        ("用户{}登录失败", "张三 李四 王五 赵六", "用户<*><*>登录失败"),
    ],
)
async def test_words_that_vary_become_wildcards(form, values, template):
    result = await listed(MemoryCluster(logs=[[form.format(value) for value in values.split()]]))
    assert [(found.template, found.query) for found in result.patterns] == [
        (template, f'@pattern="{template}"')
    ]


async def test_more_names_than_fit_into_memory_are_still_counted_exactly():
    random = Random(1)
    lines = [
        line(f"Mailbox {name(random)} is {random.choice(('full', 'slow'))}") for _ in range(600)
    ]
    cluster = MemoryCluster(logs=[[*lines, line("Mailbox kim is corrupt")]])
    result = await listed(cluster, memory_bytes=100_000)
    assert (len(result.patterns), result.summary.ungrouped_lines) == (3, 0)
    await check_queries(cluster, result)


@pytest.mark.parametrize("level", ["info", "error"])
async def test_a_flood_of_diverse_messages_is_cut_and_a_rare_error_is_kept(level):
    random = Random(1)
    lines = [line(" ".join(["Got", *(name(random) for _ in range(6))]), level) for _ in range(600)]
    lines.insert(100, line("The disk is on fire", minutes_ago=1))
    result = await listed(MemoryCluster(logs=[lines]), memory_bytes=100_000)
    assert "The disk is on fire" in [pattern.template for pattern in result.patterns]
    assert len(result.patterns) < 100
    assert sum(pattern.count for pattern in result.patterns) + result.summary.ungrouped_lines == 601
    assert "was cut" in result.progress.warnings[0]


async def test_the_limit_keeps_the_most_frequent_pattern_and_the_latest_error():
    lines = [line("Paid", "info")] * 9 + [line("No stock", minutes_ago=9)] * 5 + [line("On fire")]
    result = await listed(MemoryCluster(logs=[lines]), limit=2)
    assert [pattern.template for pattern in result.patterns] == ["Paid", "On fire"]
    assert result.summary.omitted_patterns == 1
    assert "omits 1 of 3" in result.progress.warnings[0]


async def test_new_since_returns_first_appearances_and_sharp_rises():
    random = Random(1)
    lines = [line(f"Login failed for {name(random)}", minutes_ago=age) for age in range(300)]
    lines += [line("Started hours ago", "info", age) for age in range(90)]
    lines += [line("Slow query", "warn", age) for age in (*range(30), *range(40, 300, 30))]
    lines += [line("Rare", minutes_ago=age) for age in (1, 2, 200)]
    lines += [line("Lost the link to redis", minutes_ago=age) for age in (5, 200)]
    lines += [line(f"Lost the link to {peer}") for peer in ("kafka", "vault", "mysql", "ldap")]
    lines += [line("Paid", "info", 100), line("Paid", "error")]
    cluster = MemoryCluster(logs=[lines])
    result = await listed(cluster, since="1d", new_since="30m")
    assert [
        (found.template, found.change, found.recent_count, round(found.rise))
        for found in result.patterns
    ] == [
        ("Lost the link to <*>", pb.PATTERN_CHANGE_NEW, 4, 0),
        ("Paid", pb.PATTERN_CHANGE_NEW, 1, 0),
        ("Slow query", pb.PATTERN_CHANGE_RISING, 30, 28),
    ]
    assert len((await cluster.search(result.patterns[0].query)).hits) == 4


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"new_since": "soon"}, "new_since: "),
        ({"since": "1h", "new_since": "1h"}, "later than since"),
        ({"until": "1h", "new_since": "5m"}, "earlier than until"),
        ({"limit": 10_001}, "limit: "),
        ({"query": "("}, "query: column"),
        ({"query": "a " * 190}, "a pattern adds"),
    ],
)
def test_an_invalid_request_for_patterns_is_rejected(fields, problem):
    with pytest.raises(ServiceError, match=problem):
        PatternListing(pb.ListPatternsRequest(**fields), NOW_MS, 1 << 20)


async def test_the_queries_of_errors_in_files_of_one_name_find_exactly_their_lines():
    cluster = MemoryCluster(logs=[[(NOW_MS, raised_in(path)) for path in IN_VIEWS]])
    result = await listed(cluster)
    assert {pattern.template for pattern in result.patterns} == set(IN_VIEWS.values())
    await check_queries(cluster, result)
