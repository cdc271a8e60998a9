"""In events, ``=`` respects letter case. In log lines, masks and ``case=<any>``, it does not."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import astuple, replace

from millstream.shared.search.extractions import extracting_query
from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.exact_case import in_any_case
from millstream_metadata.metadata_version import EXACT_CASE_VERSION
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.matching.parser_set import ONLY_EVENTS
from millstream_server.policies.definitions import query_of
from millstream_server.policies.rewriting.messages import PolicyRule
from millstream_server.search.language.erasure_query import ErasureQuery, LineContent
from millstream_server.search.language.parser import (
    QueryError,
    parse_query,
    respects_case,
    split_positions,
    with_condition,
)
from millstream_server.search.terms.values import abbreviated, exact
from tests.fakes.all_tiers import logs_in_all_tiers
from tests.fakes.events import Events
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.schema_sources import field, record
from tests.fakes.sealed_search import SealedLog
from tests.unit.millstream_server.policies.test_conditions_with_schemas import stored
from tests.unit.millstream_server.search.test_events_in_all_tiers import erased
from tests.unit.millstream_server.search.test_service import KEPT, SMALL, lines, publish, search
from tests.waiting import LIMIT_S

#: Release 0.7.0 has sealed the records of ``vouchers``.
GOLDEN = Path(__file__).parent / "golden" / "vouchers-0.7.0"
VOUCHER = record("Voucher", field("code", "string"), field("cents", "long"))
# The lines of ``vouchers``, by their offsets modulo 5.
WANTED, TWIN, OTHER, LOG_TWIN, LOG_MENTION = range(5)
HINT = (
    "Some events differ from the query only in letter case. To find them, begin the query with "
    "`case=<any>`."
)


def vouchers():
    """Return the contents of some records, and their registry."""
    events = Events()
    write = events.add("AVRO", VOUCHER)
    values = [write({"code": code, "cents": cents}) for code, cents in (("aB3x", 5), ("Ab3X", 700))]
    values += [write({"code": "other", "cents": 1}), b'{"code":"AB3X"}']
    values += [b'{"code":"other","msg":"not code=aB3x"}']
    return [(None, value, []) for value in values * 120], events


def event(**members):
    return ParsedLine("t", None, json.dumps(members).encode(), (), is_event=True)


@pytest.mark.parametrize("release", ["current", "0.7.0"])
async def test_every_tier_compares_events_exactly_and_log_lines_in_any_case(tmp_path, release):
    contents, events = vouchers()
    for log in logs_in_all_tiers(tmp_path, contents, events):
        log.registry = events.registry
        if release == "0.7.0" and isinstance(log, SealedLog):
            log.may_need_refresh = True
            [paths] = log.segments.values()
            for path, suffix in zip(astuple(paths), ("outline", "parquet", "search"), strict=True):
                shutil.copy(GOLDEN / f"golden.{suffix}", path)
        for query, kinds in {
            "code=aB3x": {WANTED, LOG_TWIN},
            "code=aB*": {WANTED, LOG_TWIN},
            "code in (aB3x, OTHER)": {WANTED, LOG_TWIN, LOG_MENTION},
            '"code": "Ab3X"': {TWIN, LOG_TWIN},
            "code!=aB3x": {TWIN, OTHER, LOG_MENTION},
            "@written.code=aB3x": {WANTED, LOG_TWIN},
            "case=<any> code=aB3x": {WANTED, TWIN, LOG_TWIN},
            "case=<any> NOT code=aB3x": {OTHER, LOG_MENTION},
            "(case=<any> code=ab3x) code!=aB3x": {TWIN},
            "aB3x": {WANTED, TWIN, LOG_TWIN, LOG_MENTION},
        }.items():
            expected = [at for at in range(len(contents)) if at % 5 in kinds]
            hits = (await log.search(query, limit=1000)).hits
            assert [hit.record.offset for hit in hits] == expected, query
            [group] = (await log.search(query, count={})).counts
            assert group.count == len(expected), query
        [group] = (await log.search("code=aB3x", count={"statistics": ["sum(cents)"]})).counts
        assert group.statistics[0].value == 5 * 120
        offsets, _ = await erased(log, "code=aB3x")
        assert {at % 5 for at in offsets} == {WANTED, LOG_TWIN, LOG_MENTION}
        assert (await log.search("code=ab3x cents>0")).progress.hints == [HINT]
        assert HINT not in (await log.search("code=ab3y cents>0")).progress.hints


async def test_a_topic_of_events_reports_other_cases_only_without_hits():
    cluster = MemoryCluster(vouchers=[[{"code": "aB3x"}, {"code": "Ab3X"}]])
    cluster.parsers = ONLY_EVENTS
    found = await cluster.search("code=aB3x")
    assert (len(found.hits), found.progress.hints) == (1, [])
    found = await cluster.search("code=ab3x", count={})
    assert (found.counts, found.progress.hints) == ([], [HINT])


@pytest.mark.parametrize(
    ("query", "own", "twin"),
    [
        ("a=Straße", "Straße", "STRASSE"),
        ("a=12e4", "12e4", "12E4"),
        ("a=*X*", "aXb", "axb"),
        (r'a="X\tb"', "X\tb", "x\tb"),
        (f'a="{abbreviated(exact("X" * 300))}"', "X" * 300, "x" * 300),
        ('extract=<"id <b> end"> b=X', "id X end", "id x end"),
    ],
)
def test_each_form_of_equality_tells_the_cases_of_an_event_apart(query, own, twin):
    assert parse_query(query).matches(event(a=own, message=own))
    assert not parse_query(query).matches(event(a=twin, message=twin))


@pytest.mark.parametrize("query", ["n=50", "n=5e1", "level=error", "@topic=T", "code~(?i)^AB$"])
def test_numbers_levels_and_topics_keep_their_other_spellings_in_an_event(query):
    assert parse_query(query).matches(event(n=50.0, level="ERROR", code="ab"))


def test_the_prefix_ends_with_its_parentheses_and_does_not_reach_an_added_condition():
    line = event(a="X", b="Y")
    assert parse_query("case=<any> a=z OR b=y").matches(line)
    assert not parse_query("(case=<any> a=x) b=y").matches(line)
    assert not parse_query(with_condition("case=<any> a=x", "b=y")).matches(line)
    assert parse_query(split_positions("case=<any> @offset=1 a=x").rest).matches(line)
    with pytest.raises(QueryError, match="at the start of the query, or after an opening"):
        parse_query("a=x case=<any> b=y")


@pytest.mark.parametrize("prefix", ["case=<any>", "mentions=<both> case=<any>"])
def test_an_extraction_can_be_added_to_a_query_with_a_prefix(prefix):
    query = extracting_query(f"{prefix} b=x", "id <b> end", ())
    assert parse_query(query).matches(event(message="id X end"))


@pytest.mark.parametrize(
    "query",
    [
        "a=b",
        "NOT a == b",
        '"a b"!=c',
        "a= level=info",
        "a=5x",
        "a=1e3",
        "a=(b",
        "a=b\\",
        '"a"=<b',
        "level=gold",
        "a in (b, c)",
        '{"a": "b"}',
        r'"\"a\": \"b\""',
        "mentions=<both> a=b",
        "a=" + "b" * 8190,
    ],
    ids=lambda query: query[:20],
)
def test_the_migration_frees_every_kind_of_equality_from_letter_case(query):
    assert respects_case(parse_query(query))
    assert not respects_case(parse_query(in_any_case(query)))
    assert in_any_case(in_any_case(query)) == in_any_case(query)


@pytest.mark.parametrize(
    "query",
    ["", "timeout", "a===B a>=b a~B", "a=* b!=-1.5 status=5xx", 'level=INFO @pattern="A" word=<B>'],
)
def test_the_migration_leaves_a_query_whose_meaning_is_the_same(query):
    assert not respects_case(parse_query(query))
    assert in_any_case(query) == query


@pytest.mark.parametrize("copies", [1, 30])
@pytest.mark.parametrize(
    ("where", "dropped", "masked"),
    [
        ("code=aB3x", {WANTED}, {WANTED, TWIN}),
        ("NOT code=aB3x", {TWIN, OTHER}, {OTHER}),
        ("case=<any> code=aB3x", {WANTED, TWIN}, {WANTED, TWIN}),
        ("case=<any> NOT code=aB3x", {OTHER}, {OTHER}),
    ],
)
async def test_a_drop_respects_letter_case_and_a_mask_ignores_it(where, dropped, masked, copies):
    contents, events = vouchers()
    values = [value for _, value, _ in contents[:3]] * copies
    mask = MaskRule("p", fields=("code",))
    for rule, kinds in (
        (PolicyRule("p", where, 0.0), dropped),
        (PolicyRule("p", where, 1.0, mask), masked),
    ):
        results = await stored(events, rule, values)
        changed = [after != before for before, after in zip(values, results, strict=True)]
        assert changed == [kind in kinds for kind in range(3)] * copies


def test_an_erasure_only_reports_another_case_in_a_pair_or_a_split_line():
    query = ErasureQuery("code=aB3x", anywhere=False)
    assert query.erases(event(note="used code=aB3x"))
    twin = event(note="used code=Ab3X")
    assert (query.erases(twin), query.matches(twin)) == (False, True)
    pieces = [LineContent(None, value, ()) for value in (b'{"code":"Ab', b'3X"}')]
    reaches = query.reaches_in("t", pieces, ONLY_EVENTS)
    assert not query.holds_for(reaches, query.reach)
    assert query.holds_in_any_case(reaches)


@pytest.mark.slow
async def test_a_broker_ignores_letter_case_in_searches_until_the_version_rises(
    start_broker, metadata
):
    contents, events = vouchers()
    held = EXACT_CASE_VERSION - 1
    metadata.change(replace(metadata.image, metadata_version=held, schemas=events.registry))
    node = await start_broker(config=SMALL)
    await node.lead("vouchers", **KEPT)
    await publish(node, lines(*(value for _, value, _ in contents[:3])), "vouchers")
    hits, _ = await search(node, ["vouchers"], query="code=aB3x")
    assert [hit.record.offset for hit in hits] == [WANTED, TWIN]

    metadata.change(replace(metadata.image, metadata_version=EXACT_CASE_VERSION))
    hits, _ = await search(node, ["vouchers"], query="code=aB3x")
    assert [hit.record.offset for hit in hits] == [WANTED]
    request = PlanErasureRequest(topics=["vouchers"], query="code=aB3x")
    responses = ErasureServiceStub(node.channel).PlanErasure(request, timeout=LIMIT_S)
    plan = [response async for response in responses][-1].plan
    assert (plan.record_counts, plan.remaining_places) == ({"vouchers": 1}, [])
    assert any(text.startswith("1 event differs from the query only in") for text in plan.warnings)


@pytest.mark.parametrize(
    ("where", "kinds"),
    [
        ("code=aB3x", {WANTED, TWIN}),
        ("case=<any> code=aB3x", {WANTED, TWIN}),
        ("code=none OR code=ab3x", {WANTED, TWIN}),
        ("NOT code=aB3x", {OTHER}),
    ],
)
async def test_the_erasure_that_a_mask_suggests_ignores_letter_case(tmp_path, where, kinds):
    contents, events = vouchers()
    query = query_of(Policy(name="p", where=where, mask={"fields": ["code"]}))
    for log in logs_in_all_tiers(tmp_path, contents[:3], events):
        assert await erased(log, query) == (kinds, 0)
