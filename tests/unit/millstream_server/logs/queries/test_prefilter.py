"""The prefilter hides no line that a query matches, and spares most others from being parsed."""

import json
from functools import lru_cache
from itertools import product
from random import Random

import pytest

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Line
from millstream_server.logs.line.formats.table import FORMATS
from millstream_server.logs.queries.language.parser import parse_query
from millstream_server.logs.queries.scanning import disguises, needles
from millstream_server.logs.queries.scanning.batch_source import BatchSource
from millstream_server.logs.queries.scanning.needles import Prefilter
from millstream_server.logs.queries.scanning.scan import scan
from tests.fakes import stored_batches
from tests.fakes.disguised_lines import MUTATIONS, queries_about
from tests.fakes.kafka_batches import NOW_MS
from tests.log_formats import WRAPPERS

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
    """Each set of needles gets a prefilter, because a scan may choose any of them."""
    query = parse_query(text)
    return query, [Prefilter([clues]) for clues in query.required()]


@every_format
def test_every_set_of_needles_finds_a_line_that_matches(row, monkeypatch):
    random, hits = Random(row.name), 0
    for value in values_of(random, row):
        # Rare and frequent disguises and marks are found in different ways.
        monkeypatch.setattr(disguises, "_PLACES_MAX", random.choice((0, 999)))
        monkeypatch.setattr(needles, "_DENSE_MARK_BYTES", random.choice((1, 9999)))
        monkeypatch.setattr(disguises, "_EXCERPT_BYTES", random.choice((1, 50)))
        monkeypatch.setattr(disguises, "_EXCERPTED_PARTS", random.choice((0, 999)))
        line = Line("t", None, value, ())
        for text in queries_about(random, line):
            query, prefilters = compiled(text)
            if query.matches(line):
                hits += 1
                assert all(each.positions_in(value) != [] for each in prefilters), (text, value)
    assert hits > 300


@every_format
def test_a_scan_finds_the_same_lines_as_parsing_every_line(row, monkeypatch):
    monkeypatch.setattr(needles, "_DENSE_BYTES", 1)
    random = Random(f"scan/{row.name}")
    values = values_of(random, row)
    lines = [Line("t", None, value, ()) for value in values]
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
    assert query.matches(Line("t", None, text.encode(), ()))
    assert any(at >= len(before) for at in prefilter.positions_in(before + text.encode()))
