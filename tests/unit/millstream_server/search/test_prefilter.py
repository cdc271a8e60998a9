"""The prefilter hides no line that a query matches, and spares most others from being parsed."""

import json
import re
from functools import lru_cache
from itertools import product
from random import Random

import pytest

from millstream.record import parse_header
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling import escapes, excerpts
from millstream_server.logs.formats.table import FORMATS
from millstream_server.sealing.rows.decoding import decode_batch
from millstream_server.sealing.rows.from_batches import rows_from
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.batches.block import BatchBlock, BatchColumns
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.block_cache import BlockMemory
from millstream_server.search.scan.literal_rows import rows_with_literals
from millstream_server.search.scan.prefilter import literals
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.scan.scan import scan
from tests.fakes import stored_batches
from tests.fakes.escaped_lines import MUTATIONS, queries_about
from tests.fakes.kafka_batches import NOW_MS
from tests.log_formats import WRAPPERS

pytestmark = pytest.mark.slow

WRAPPINGS = (str, *WRAPPERS.values(), lambda text: WRAPPERS["docker"](WRAPPERS["message"](text)))
every_format = pytest.mark.parametrize("row", FORMATS, ids=lambda row: row.name)


def values_of(random, row):
    """Return a sample for each wrapper and mutation. A mutation applies inside or outside."""
    values = []
    for wrap, mutate in product(WRAPPINGS, MUTATIONS.values()):
        text = random.choice(row.samples).text
        text = wrap(mutate(random, text)) if random.random() < 0.6 else mutate(random, wrap(text))
        values.append(text.encode())
    return values


@lru_cache(maxsize=1024)
def compiled(text):
    """Each set of literals gets a prefilter, because a scan may choose any of them."""
    query = parse_query(text)
    return query, [Prefilter([literals]) for literals in query.required()]


@lru_cache(maxsize=1024)
def whole(text):
    return Prefilter(compiled(text)[0].required())


def passes_as_row(prefilter, key, value, headers):
    batch = stored_batches.stored_batch([(0, NOW_MS, key, value, list(headers))])
    columns = BatchColumns(
        rows_from([decode_batch(batch, parse_header(batch))], log_append_time=False)
    )
    block = BatchBlock(columns, BlockMemory())
    return len(rows_with_literals(prefilter, block, block.all_rows())) == 1


@pytest.mark.full
@every_format
def test_every_set_of_literals_finds_a_line_that_matches(row, monkeypatch):
    monkeypatch.setattr(literals, "_CALLS_WITHOUT_EXCERPTS", 0)
    random, hits = Random(row.name), 0
    for value in values_of(random, row):
        # Rare and frequent escapes and format literals are found in different ways.
        monkeypatch.setattr(escapes, "_PLACES_MAX", random.choice((0, 999)))
        monkeypatch.setattr(literals, "_DENSE_FORMAT_BYTES", random.choice((1, 9999)))
        monkeypatch.setattr(excerpts, "_EXCERPT_BYTES", random.choice((1, 50)))
        monkeypatch.setattr(excerpts, "_EXCERPTED_PARTS", random.choice((0, 999)))
        line = ParsedLine("t", None, value, ())
        for text in queries_about(random, line):
            query, prefilters = compiled(text)
            if query.matches(line):
                hits += 1
                assert all(each.positions_in(value) != [] for each in prefilters), (text, value)
                assert passes_as_row(whole(text), None, value, ()), (text, value)
    assert hits > 300


@pytest.mark.sampled
@every_format
def test_a_scan_finds_the_same_lines_as_parsing_every_line(row, monkeypatch):
    monkeypatch.setattr(literals, "_DENSE_BYTES", 1)
    random = Random(f"scan/{row.name}")
    values = values_of(random, row)
    lines = [ParsedLine("t", None, value, ()) for value in values]
    records = [(offset, NOW_MS, None, value, []) for offset, value in enumerate(values)]
    data = stored_batches.framed(random.choice(stored_batches.FORMATS)(records))
    derived = [random.choice(queries_about(random, line)) for line in random.sample(lines, 8)]
    for text in ("level>=error", "level<error", " OR ".join(derived[:2]), *derived):
        request = pb.SearchSpanRequest(
            end_offset=len(values), query=text, hits_max=999, bytes_max=1 << 30
        )
        found = {hit.record.offset for hit in scan(BatchSource(data), request, bool).hits}
        matches = parse_query(text).matches
        assert found == {offset for offset, line in enumerate(lines) if matches(line)}, text


@pytest.mark.parametrize("query", ["deadlock", '"disk is full"', "level>=error", "user=kim"])
@pytest.mark.parametrize(
    "text",
    [
        '{"time":"2026-01-31T12:00:00.123Z","level":"INFO","message":"paid","tags":[1]}',
        '{"level":30,"msg":"a \\u0026 b"}',
        '{"PRIORITY":"6","MESSAGE":"paid"}',
        '10.0.0.7 - - [31/Jan/2026:12:00:00 +0000] "GET /cart HTTP/1.1" 200 512',
        "I0131 12:00:00.123456       7 cart.go:42] paid",
        "\x1b[32mINFO\x1b[0m paid \x1b[36mitem\x1b[0m=Maß.",
    ],
)
def test_usual_lines_that_do_not_match_are_not_parsed(query, text):
    for value in (text, json.dumps({"log": text, "stream": "stdout"})):
        assert Prefilter(parse_query(query).required()).positions_in(value.encode() * 500) == []


@pytest.mark.parametrize("escape", ["\x1b", "\\u001b"])
@pytest.mark.parametrize(
    ("cut_off", "text", "word"),
    [
        ("[3", "mo\x1b[0mney", "money"),
        ("[3", "mO\x1b[0mNEY", "money"),
        ("[3", "m\x1b[0money", "money"),
        ("[3", "m\x1b[Koney", "money"),
        ("[3", "m#033[0money", "money"),
        ("[", "25mi\x1b[0mles", "25miles"),
        ("", "[ma\x1b[0min]", "[main]"),
        ("[1;", "m\u0131ll", "mill"),
    ],
)
def test_a_cut_off_colour_code_does_not_hide_the_next_record(escape, cut_off, text, word):
    before = (f"{escape}[32mINFO{escape}[0m paid. " * 500 + escape + cut_off).encode()
    query, [prefilter] = compiled(f'"{word}"')
    assert query.matches(ParsedLine("t", None, text.encode(), ()))
    assert any(at >= len(before) for at in prefilter.positions_in(before + text.encode()))


@pytest.mark.parametrize("word", ["Q", "DeadLock", "Я", "Q" + "x" * 63, "Q" + "x" * 99])
def test_a_word_is_located_at_any_distance_from_binary_data(word, monkeypatch):
    monkeypatch.setattr(excerpts, "_EXCERPT_BYTES", 100)
    monkeypatch.setattr(excerpts, "_EXCERPTED_PARTS", 0)
    monkeypatch.setattr(literals, "_DENSE_BYTES", 1)
    random, literal = Random(word), word.encode()
    # The folded forms of the last two have other lengths.
    parts = (literal, b"\xff", b"\xe2", b"\x1b\0", b"\\n", "\u023a".encode(), "\u2126".encode())
    for _ in range(500):
        data = b"".join(
            part + b"." * random.choice((0, random.randrange(250)))
            for part in random.choices(parts, k=12)
        )
        expected = {found.start() for found in re.finditer(literal, data)}
        assert set(compiled(word)[1][0].positions_in(data)) == expected, data


@pytest.mark.parametrize("gap", range(20))
def test_a_colour_code_is_found_after_numbers_that_contain_its_first_byte(gap):
    data = b"\x1b\0\0\0" * 9 + b"\x1b" + b"." * gap + b"d\x1b[0meadlock"
    assert compiled("deadlock")[1][0].positions_in(data) == [data.rindex(b"\x1b")]


@pytest.mark.parametrize(
    ("query", "key", "value", "headers", "is_excluded"),
    [
        ("status=500", None, b'{"span_id":"a500f"}', (), True),
        ("status=500", None, b'{"st\\u0061tus":500}', (), False),
        ("status=500", None, None, [("empty", None), ("status", b"500")], False),
        ("paid service=shop", None, b"paid", [("service", b"Shop")], False),
        ("paid service=shop", None, b"paid", [("service", b"mail")], True),
        ("paid key=kim", b"kim", b"paid", (), False),
    ],
)
def test_a_candidate_needs_the_other_literals_too(query, key, value, headers, is_excluded):
    prefilter = Prefilter(parse_query(query).required())
    assert passes_as_row(prefilter, key, value, headers) != is_excluded


@pytest.mark.parametrize(
    "text",
    [
        '{"level":50}',
        '{"level":"50"}',
        '{"level" : "50"}',
        '{"level":"\\u00350"}',
        '{"level":"\\u001b[1m50"}',
        '{"level":"\x1b[1m50"}',
        '{"level":"#033[1m50"}',
        '{"severity_number":17}',
        '{"PRIORITY":"3","MESSAGE":"no stock"}',
        "<11>Jan 31 12:00:00 web shop: no stock",
        "E0131 12:00:00.123456       7 cart.go:42] no stock",
    ],
)
def test_one_coded_level_is_found_among_many_named_levels(text):
    usual = b'{"level":"INFO"}{"level":"DEBUG"}{"level":"WARN"}' * 3000
    query = parse_query("level>=error")
    prefilter = Prefilter(query.required())
    assert query.matches(ParsedLine("t", None, text.encode(), ()))
    assert prefilter.positions_in(usual) == prefilter.positions_in(usual) == []
    positions = prefilter.positions_in(usual + text.encode() + usual)
    assert any(0 <= at - len(usual) < len(text) for at in positions)


@pytest.mark.parametrize("status", ["0", "-1", "007", "101", "200", "404", "502", "999"])
@pytest.mark.parametrize(
    "query", ["status>=500", "status>404", "status<200", "status=4xx", "status=*9", "status~7"]
)
def test_a_condition_on_the_status_finds_every_access_line_that_matches(query, status, monkeypatch):
    monkeypatch.setattr(literals, "_DENSE_BYTES", 1)
    term, prefilters = compiled(query)
    for row in FORMATS:
        if not (row.codes and row.codes.group == "status"):
            continue
        for sample, wrap in product(row.samples, WRAPPINGS):
            value = wrap(re.sub(r" [245]0\d\b", f" {status}", sample.text)).encode()
            if term.matches(ParsedLine("t", None, value, ())):
                assert all(each.positions_in(value) != [] for each in prefilters), value


@pytest.mark.parametrize("query", ["status>=500", "status=4xx"])
def test_access_lines_with_other_statuses_are_not_parsed(query):
    value = b'10.0.0.7 - - [31/Jan/2026:12:00:00 +0000] "GET /cart HTTP/1.1" 200 512'
    assert Prefilter(parse_query(query).required()).positions_in(value * 500) == []


def test_the_search_for_escapes_finds_a_late_one_and_stops_at_its_limit():
    finder = escapes.EscapeFinder([b"disk"])
    harmless = b"o\x1b[2J " * 1000
    data = harmless + b"di\x1b[2Jsk" * 2
    assert finder.positions_in(data, data.lower(), 2) == [len(harmless) + 2, len(harmless) + 10]
    assert finder.positions_in(data, data.lower(), 1) is None
