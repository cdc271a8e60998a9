"""Every kind of result follows the current parsers, wherever and however the lines are stored."""

from collections import Counter
from random import Random

import pytest

from millstream.v1.parser_service_pb2 import PARSER_SYNTAX_NGINX, PARSER_SYNTAX_REGEX
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.terms.groups import labeller_for, labels_in
from millstream_server.search.terms.values import digest
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.group_names import by_digest
from tests.fakes.odd_lines import Records
from tests.fakes.parsed_lines import (
    PARSED_FIELDS,
    ParsedRecords,
    batches_of,
    lines_for_parsers,
    query_for_parsers,
    random_parsers,
    rule,
)
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.log_formats import WRAPPERS

pytestmark = pytest.mark.slow


async def check_query(log, lines, query, counted):
    term = parse_query(query)
    offsets = [at for at, line in enumerate(lines) if term is None or term.matches(line)]
    field = LineField(counted)
    expected = Counter(
        digest(label)
        for at in offsets
        for label in labels_in(
            field.read(lines[at]), labeller_for(field, lines[at], is_exact=False)
        )
    )
    counts = (await log.search(query, count={"fields": [counted]})).counts
    named = {each.values[0]: each.count for each in counts}
    assert by_digest(named, expected) == expected, (query, counted)
    hits = (await log.search(query)).hits
    assert sorted(hit.record.offset for hit in hits) == offsets, query
    for hit in (await log.search(query, limit=3, interpret=True)).hits:
        assert hit.line == interpret(lines[hit.record.offset], hit.record.timestamp_ms)


@pytest.mark.parametrize("seed", range(4))
async def test_hits_and_counts_agree_with_the_line_parser_while_parsers_change(seed, tmp_path):
    random = Random(seed)
    records = lines_for_parsers(random)
    batches = batches_of(records)
    first = random_parsers(random)
    stored = (SealedLog, ArchivedLog)[seed % 2]
    sealed = stored(tmp_path, batches, group_bytes=5000, parsers=first if seed % 3 else NO_PARSERS)
    sealed.may_need_refresh = True
    for parsers in (first, random_parsers(random, first), NO_PARSERS):
        lines = ParsedRecords(records, parsers).lines()
        for log in (sealed, sealed, sealed, UnsealedLog(batches), UnsealedLog(batches)):
            log.parsers = parsers
            counted = random.choice((*PARSED_FIELDS, "message"))
            await check_query(log, lines, query_for_parsers(random), counted)


@pytest.mark.parametrize("copies", [1, 30])
async def test_each_attempt_of_nginx_is_a_value(copies, tmp_path):
    text = "$status $upstream_response_time $upstream_status $host"
    parsers = ParserSet([rule(syntax=PARSER_SYNTAX_NGINX, format=text)])
    attempts = ("0.5 200", "1.0, 2.0 502, 200", "-, 4.0 : 8.0 -, 502 : 404", "- -", "-, - -, -")
    values = [f"200 {each} shop".encode() for each in attempts] * copies
    records = Records(values, [[]] * len(values))
    batches = batches_of(records)
    lines = ParsedRecords(records, parsers).lines()
    assert LineField("upstream_response_time").read(lines[2]).texts(with_mentions=True) == [
        "4.0",
        "8.0",
    ]
    for log in (UnsealedLog(batches), SealedLog(tmp_path, batches, parsers=parsers)):
        log.parsers = parsers
        assert len((await log.search("upstream_status=502")).hits) == 2 * copies
        for query in ("", "upstream_status=*", "upstream_response_time>1.5"):
            await check_query(log, lines, query, "upstream_status")


@pytest.mark.parametrize(
    ("definition", "error", "other"),
    [
        ({"format": "<n>|<level>|<message>"}, "1| E|lost", "1|I|see"),
        ({"format": "[<level>] <message>"}, "[e] lost", "[i] see"),
        ({"format": r":?(?P<level>\w):", "syntax": PARSER_SYNTAX_REGEX}, "E:", None),
        ({"format": r":(?P<level>\w)+:", "syntax": PARSER_SYNTAX_REGEX}, ":xE:", None),
        (
            {"format": '"$uri" $status', "syntax": PARSER_SYNTAX_NGINX, "levels": {}},
            '"/" 502',
            '"/" 200',
        ),
        ({"format": "$uri|$status", "syntax": PARSER_SYNTAX_NGINX, "levels": {}}, "/|502", None),
    ],
)
def test_the_prefilter_finds_a_level_that_only_a_parser_knows(definition, error, other):
    random = Random(error)
    parsers = ParserSet([rule(**{"levels": {"E": "error"}} | definition)])
    term = parse_query("level=error")
    prefilter = Prefilter(term.required(), parsers)
    assert term.matches(ParsedLine("", None, error.encode(), (), parsers))
    assert other is None or prefilter.positions_in(other.encode()) == []
    for wrap in (str, *WRAPPERS.values()):
        mutated = [mutate(random, wrap(error)) for mutate in MUTATIONS.values()]
        for value in map(str.encode, [wrap(error), *mutated]):
            if term.matches(ParsedLine("", None, value, (), parsers)):
                assert prefilter.positions_in(value) != [], value
