"""Extracted cells equal the parser's results, although few lines are parsed."""

import json
from itertools import product
from random import Random

import numpy as np
import pytest

from millstream.v1.parser_service_pb2 import PARSER_SYNTAX_REGEX
from millstream_server.logs.columns.cells import IRREGULAR, CellReadings
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.fields.bulk.layers import text_formats
from millstream_server.logs.fields.bulk.model import table
from millstream_server.logs.fields.bulk.nanos import line_nanos
from millstream_server.logs.fields.bulk.origins import RowOrigins
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.fields.own_values.precedence import roles_of
from millstream_server.logs.fields.times.fine_time import nanos_of
from millstream_server.logs.formats.table import FORMATS
from millstream_server.logs.parsers.bulk.rule_groups import rule_groups
from millstream_server.logs.parsers.matching.compiled_rule import compiled_rule
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.event_lines import MixedRecords
from tests.fakes.odd_lines import (
    FIELDS,
    SAMPLE_TEXTS,
    Records,
    check_extraction,
    extract,
    odd_lines,
)
from tests.fakes.parsed_lines import (
    PARSED_FIELDS,
    ParsedRecords,
    lines_for_parsers,
    random_parsers,
    rule,
)
from tests.log_formats import WRAPPERS

pytestmark = pytest.mark.slow


def cells_of(field, *texts, headers=()):
    lines = Records([text.encode() for text in texts], [headers] * len(texts))
    return extract([field], lines).cells(field).at(np.arange(len(texts)))


def extracted_nanos(values, times_ms):
    return line_nanos(Records(values).parsed(), np.array(times_ms)).tolist()


@pytest.mark.parametrize("seed", range(10))
def test_cells_of_odd_lines_equal_the_results_of_the_parser(seed, monkeypatch):
    random = Random(seed)
    for _ in range(30):
        monkeypatch.setattr(text_formats, "_RE2_TEXTS_MIN", random.choice((1, 25, 999)))
        fields = random.choice((FIELDS, ["level"], random.sample(FIELDS, 3)))
        check_extraction(fields, odd_lines(random, 60))


@pytest.mark.parametrize("seed", range(4))
def test_cells_of_events_among_log_lines_equal_the_results_of_the_parser(seed):
    random = Random(seed)
    for _ in range(5):
        check_extraction(FIELDS, MixedRecords(random, odd_lines(random, 60)))
    records = MixedRecords(random, lines_for_parsers(random), random_parsers(random))
    check_extraction(PARSED_FIELDS, records)


@pytest.mark.sampled
@pytest.mark.parametrize("row", FORMATS, ids=lambda row: row.name)
def test_cells_of_every_format_and_wrapper_equal_the_results_of_the_parser(row, monkeypatch):
    monkeypatch.setattr(text_formats, "_RE2_TEXTS_MIN", 1)
    random = Random(row.name)
    values = [
        wrap(mutate(random, random.choice(row.samples).text)).encode()
        for wrap in (str, *WRAPPERS.values())
        for mutate in MUTATIONS.values()
    ]
    names = [name for sample in row.samples for name in sample.fields]
    check_extraction(["level", "service", "host", *names], Records(values))


@pytest.mark.parametrize(
    ("field", "text", "cell"),
    [
        ("n", '{"n":1.50}', "1.50"),
        ("n", '{"m":1}', None),
        ("n", '{"n":null}', CellReadings("null", ("null",), False)),
        ("n", '{"n":1,"n":2}', CellReadings("1", ("1", "2"), True)),
        ("n", '{"n":1,"n":2,"a":"\\u003a"}', CellReadings("1", ("1", "2"), True)),
        ("n", '{"n":"a","\\u006e":"b"}', CellReadings("a", ("a", "b"), True)),
        ("n", '{"n":[1,2]}', IRREGULAR),
        ("n", '{"message":"tried n=3, failed"}', CellReadings("3", ("3", "3,"), True)),
        ("level", '{"level":50}', CellReadings("ERROR", ("50",), True)),
        ("level", "<11>Jan 31 12:00:00 web cart: late", CellReadings("ERROR", (), False)),
        ("service", "paid", "ship"),
        ("service", '{"service":"shop"}', CellReadings("shop", ("ship", "shop"), True)),
        ("message", '{"message":"paid"}', IRREGULAR),
    ],
)
def test_a_cell_is_irregular_only_if_it_cannot_hold_the_results(field, text, cell):
    assert cells_of(field, text, headers=[("service", b"ship")]) == [cell]


@pytest.mark.parametrize(
    "key", ["level", r"le\u0076el", "lvl", "message", "extra", "PRIORITY", "@t", "MESSAGE", "other"]
)
def test_a_repeated_key_has_the_cells_that_the_parser_finds(key):
    firsts = ('"ERROR"', '"3"', '"level=warn"', '{"level":"warn"}')
    for first, rest in product(firsts, ("", ',"level":"INFO"', ',"level":-0')):
        texts = [f'{{{member}"{key}":""{rest}}}' for member in ("", f'"{key}" :{first},', "")]
        check_extraction(["level"], Records([text.encode() for text in texts]))


@pytest.mark.parametrize("name", ["n", "a.n", "-n", "größe", "用户"])
def test_a_name_in_a_sentence_has_the_cells_that_the_parser_finds(name):
    texts = [f"{before}{name}=1" for before in ("", "x", "é", "→", "(", "x=1,", "/?", "x=", "\n")]
    texts += [f"x='{name}=1'", f'x="\\n{name}=1"', 'sent {"a":{"n":1}}']
    for members, is_ascii in product(({name: 1}, {"extra": {name: 1}}), (False, True)):
        texts.append("sent " + json.dumps(members, ensure_ascii=is_ascii))
    check_extraction([name], Records([text.encode() for text in texts]))


def test_json_with_one_changed_byte_has_the_cells_that_the_parser_finds():
    value = rb'{"level":"INFO","a":[-1.5e3,true,{"b":"\n\u20ac"}],"xlevel":"warn","c":null}'
    for at, byte in product(range(len(value)), (b"", *map(bytes, zip(b'"\\,0e \x1b\xff')))):
        check_extraction(["level"], Records([value[:at] + byte + value[at + 1 :]]))


@pytest.mark.parametrize("rare", ['{"extra":{"n":2}}', '{"\\"":1,"n":2}', '{"":1,"n":2}', "n=2"])
@pytest.mark.parametrize("row", [0, 1, 299])
def test_a_rare_kind_of_line_has_its_cells_among_uniform_lines(rare, row):
    texts = [rare if index == row else '{"n":1}' for index in range(300)]
    assert cells_of("n", *texts) == ["2" if text == rare else "1" for text in texts]


@pytest.mark.parametrize("constant", ["true", "false"])
def test_a_text_that_spells_a_constant_does_not_stand_for_other_texts(constant):
    texts = [f'{{"n":{constant},"extra":{{"n":"{text}"}}}}' for text in (constant, "tea")]
    assert cells_of("n", *texts) == [constant, IRREGULAR]


@pytest.mark.parametrize("depth", [9, 600])
def test_a_very_deep_field_is_left_to_the_scan(depth):
    assert cells_of(".".join("a" * depth), '{"a":' * depth + "1" + "}" * depth) == [IRREGULAR]


def test_a_huge_text_is_left_to_the_scan():
    assert cells_of("n", "n=1", "n=1 " * 100_000) == ["1", IRREGULAR]


def test_deep_lines_have_cells_unless_a_scan_must_report_them():
    texts = ['{"n":1,"a":' + "[" * depth + "]" * depth + "}" for depth in (1, 5000, 200_000)]
    assert cells_of("n", *texts, "{ text") == ["1", "1", IRREGULAR, None]


@pytest.mark.parametrize(
    "template",
    [
        '{"level":"INFO","message":"sent: a=b","bytes":%d}',
        '{"level":30,"message":"sent","attributes":{"bytes":%d}}',
        "level=info msg=sent bytes=%d",
        '10.0.0.7 - - [31/Jan/2026:12:00:00 +0000] "GET / HTTP/1.1" 200 %d',
        json.dumps({"log": '{"bytes":%d}\n', "stream": "stdout"}),
    ],
)
def test_a_field_is_looked_up_once_for_similar_lines(template, monkeypatch):
    lookups = []
    monkeypatch.setattr(table, "roles_of", lambda *case: lookups.append(case) or roles_of(*case))
    assert cells_of("bytes", *(template % size for size in range(99))) == [*map(str, range(99))]
    assert len(lookups) == 1


def test_the_nanoseconds_of_a_column_equal_those_of_each_line():
    values = [None, b"", *(text.replace(".123", ".123456").encode() for text in SAMPLE_TEXTS)] * 3
    times_ms = Random(1).choices((1769860800123, 1769860800124, -877, 2**63 - 1), k=len(values))
    expected = list(map(nanos_of, values, times_ms))
    assert 456_000 in expected
    assert extracted_nanos(values, times_ms) == expected


def test_a_time_with_one_changed_byte_has_the_nanoseconds_that_the_parser_finds():
    """The parser takes the second time if the first is invalid."""
    line = '{"time":"%s","timestamp":"2026-01-31T12:00:00.123456Z"}'
    finer = "2026-01-31T13:00:00.123000789+01:00"
    for time in (finer, "2026-01-31T12:00:00.123Z", "1970-01-01T01:00:00.001+01:00"):
        for at, new in product(range(len(time)), ("", "34", "\\u0032", "\\n", *"0279é")):
            values = [(line % text).encode() for text in (time, time[:at] + new + time[at + 1 :])]
            times_ms = [1769860800123] * 2
            assert extracted_nanos(values, times_ms) == list(map(nanos_of, values, times_ms))


@pytest.mark.parametrize("row", FORMATS, ids=lambda row: row.name)
def test_a_message_supplies_each_field_of_its_format(row):
    random = Random(row.name)
    for sample, mutate in product(row.samples, MUTATIONS.values()):
        value = json.dumps({"message": mutate(random, sample.text)}).encode()
        for name in sample.fields:
            check_extraction([name], Records([value]))


@pytest.mark.parametrize(
    "line", ["E0131 12:00:00.123456 7 a.go:1] x", 'ts="2026-01-31 13:00:00,1234+01:00" msg=x']
)
def test_a_text_with_one_changed_byte_has_the_nanoseconds_that_the_parser_finds(line):
    changes = product(range(len(line)), ("", "34", ":", "{", *"0169é"))
    values = [(line[:at] + new + line[at + 1 :]).encode() for at, new in changes] * 3
    times_ms = [1769860800123 + shift for shift in (0, 900_000, 1000) for _ in values[::3]]
    expected = list(map(nanos_of, values, times_ms))
    assert any(expected)
    assert extracted_nanos(values, times_ms) == expected


def test_origins_ignore_the_metadata_that_they_do_not_keep():
    random = Random(1)
    streams = [PushedStream({"app": name}) for name in ("shop", "mail")]
    names = ["trace_id", "level", "lvl", "host", "app"]
    headers = [
        random.choice(streams).headers(
            row, [(random.choice(names), random.choice(("warn", f"{row}")))]
        )[: random.choice((9, 9, -1))]
        for row in range(400)
    ]
    origins = RowOrigins.of(HeaderSets.of(headers))
    expected = [RowOrigins.of(HeaderSets.of([own])).distinct[0] for own in headers]
    assert [origins.distinct[code] for code in origins.codes] == expected


@pytest.mark.parametrize("seed", range(6))
def test_lines_with_users_parsers_have_the_cells_of_the_line_parser(seed):
    random = Random(seed)
    records = ParsedRecords(lines_for_parsers(random), random_parsers(random))
    check_extraction(PARSED_FIELDS, records)


@pytest.mark.parametrize(
    "head",
    [
        *(r"^(?P<status>.*?)", r"(?P<status>\w+)", r"(?P<status>[])a(])+", r"(?i)(?P<status>A)"),
        *(r"(?P<status>a)\b", r"(?P<status>é)|(?:1)", r"(?:(?P<status>a)|\))"),
    ],
)
def test_the_groups_after_the_status_are_those_of_the_whole_expression(head):
    random = Random(head)
    values = ["".join(random.choices("aA1,,é)", k=9)).encode() for _ in range(200)]
    expression = head + r"(?P<n>[a,]),(?P<host>.*?),(?P<invoice>.*)"
    parsers = ParserSet([rule(syntax=PARSER_SYNTAX_REGEX, format=expression)])
    records = ParsedRecords(Records(values, [()] * len(values)), parsers)
    check_extraction(("status", "n", "host", "invoice"), records)


@pytest.mark.parametrize("pattern", ["<level>|<message>", "<message>|<level>", "<level>|<n>"])
def test_entries_of_several_lines_have_the_messages_of_the_line_parser(pattern):
    first_lines = ("E|paid", "E|", "E|-", "E|é", "paid", " ")
    further_lines = ("", "\n  at pay", "\r\n  at pay", "\n\nW|lost", "\n  at é", "\n\ud800")
    texts = list(map("".join, product(first_lines, further_lines))) * 3
    compiled = compiled_rule(rule(format=pattern))
    found = {}
    for group in rule_groups(compiled, 2 * np.arange(len(texts)), np.array(texts, object)):
        found.update(zip((group.rows // 2).tolist(), group.inner, strict=True))
    layers = map(compiled.layer_of, texts)
    assert found == {row: layer.inner for row, layer in enumerate(layers) if layer}
