"""Each part of the bulk parser agrees with its counterpart for one line."""

import re
from random import Random

import numpy as np
import pytest

from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.texts import Texts, matching
from millstream_server.logs.fields.bulk.extraction.occurrences import in_pairs
from millstream_server.logs.fields.bulk.layers.relaxed_patterns import relaxed, required_literal
from millstream_server.logs.fields.bulk.layers.text_formats import text_groups
from millstream_server.logs.fields.bulk.layers.text_starts import TextStarts
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.bulk.members.pairs import TextPairs
from millstream_server.logs.fields.extraction.locations import PAIR_SOURCES
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.layers import compiled_formats, text_layer
from millstream_server.logs.fields.parsing.pairs import parse_pairs
from millstream_server.logs.formats.table import TEXT_FORMATS
from tests.fakes.odd_lines import SAMPLE_TEXTS, Records, check_extraction

_PAIR_PARTS = (
    *("a=", "a=", "b=", "level=", "msg=", "é=", "用=", "户=", "=", " ", " ", " ", "1", "x", "warn"),
    *('"', '"', "'", ",", ";", "&", "?", "(", ")", "[", "}", ".", ":", "\\", '\\"', "\\n", "\n"),
    *("\u3000", "用", "error", '{"a":2}', "\\u0061"),
)


def check_pairs(texts, name):
    """A cell would hide the source of each value."""
    field = LineField(name)
    found = [[] for _ in texts]
    for location, rows, values in in_pairs(field, TextPairs(np.arange(len(texts)), texts)):
        for row, value in zip(rows, values.objects(), strict=True):
            found[row].append((location, value))
    for text, occurrences in zip(texts, found, strict=True):
        parts = zip(PAIR_SOURCES, parse_pairs(text), strict=True)
        expected = [each for source, part in parts for each in field.occurrences_in(part, source)]
        assert sorted(occurrences, key=repr) == sorted(expected, key=repr), text


def changed_samples(random, count):
    for text in random.choices(SAMPLE_TEXTS, k=count):
        at = random.randrange(len(text))
        new = random.choice(
            ("", " ", "1", "a", "Z", ":", "[", "\n", "é", "用", "\x0b", text[at] * 20)
        )
        yield text[:at] + new + random.choice((text[at:], text[at + 1 :], text[at + 1 :], ""))


def test_a_relaxed_pattern_finds_every_text_of_its_format():
    texts = Texts([*SAMPLE_TEXTS, *changed_samples(Random(1), 8000)])
    starts = TextStarts(texts)
    for number, (pattern, row, _) in enumerate(compiled_formats(only_wrappers=False)):
        found = matching(texts.array, relaxed(pattern)) & starts.may_have(number)
        missed = [text for text, is_found in zip(texts.items, found, strict=True) if not is_found]
        assert not list(filter(pattern.match, missed)), row.name
        assert len(missed) > len(texts) / 2, row.name


@pytest.mark.parametrize(
    ("pattern", "literal"),
    [(r'\[\d+\] "(get|put) ', b'] "'), ("abc?d", b"ab"), ("up|down", b""), ("(?i)ab", b"")],
)
def test_a_required_literal_is_in_every_match(pattern, literal):
    assert required_literal(re.compile(pattern, re.ASCII)) == literal


def test_every_format_can_be_relaxed():
    assert all(row.pattern.isascii() for row in TEXT_FORMATS)


@pytest.mark.parametrize(
    ("pattern", "possible", "impossible"),
    [
        (r"(a)?(?(1)b|c)", ["ab", "c"], ["ac", "b"]),
        (r"(?=ab)(?<!x)", ["abc"], ["ac"]),
        (r"(?i:a){12,14}\Z", ["aA" * 6], ["a" * 9, "a" * 12 + "b"]),
        (r"(a|b)\1c", ["aac"], ["xac"]),
        (r"((?P<open><))?a(?(open)>):", ["<a>:", "a:"], ["<a:", "a>:"]),
        (r"(?P<quote>')a(?P=quote)", ["'a'"], ["'b'"]),
        (r"[](|][^]\]]\(", ["]a(", "|)("], ["a((", "(]("]),
        (r"\x41\102\u0043\N{COLON}{2}", ["ABC::"], ["ABC:;"]),
        (r"a{,2}b{2,}+c{}d{x}", ["bbbc{}d{x}"], ["aaabb", "abc", "bbcd"]),
        (r"(?:ab)+?(?>c|d)(?#a comment)*e", ["ababe", "abdce"], ["abbe"]),
        (r"(?i)a(?-i:b)c", ["AbC"], ["aBc"]),
        ("(?x) a + [ ] b  # a (comment\n c", ["aa bc"], ["abc"]),
        (r"a(?!)|b", ["b"], ["a"]),
    ],
)
def test_a_relaxed_pattern_still_rejects_texts(pattern, possible, impossible):
    found = matching(Texts(possible + impossible).array, relaxed(re.compile(pattern, re.ASCII)))
    assert found.tolist() == [True] * len(possible) + [False] * len(impossible)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_the_cells_of_random_pairs_equal_the_results_of_the_parser(seed):
    random = Random(seed)
    for _ in range(10):
        parts = random.sample(_PAIR_PARTS, random.choice((8, 14, len(_PAIR_PARTS))))
        starts = random.choices(("", "msg=x ", "a="), k=150)
        texts = [start + "".join(random.choices(parts, k=random.randrange(12))) for start in starts]
        check_pairs(texts, "a")
        check_extraction(["a", "level", "用"], Records([text.encode() for text in texts]))


@pytest.mark.parametrize("seed", range(5))
def test_header_sets_give_each_row_its_exact_headers(seed):
    random = Random(seed)
    names = ("a", "b", "ab", "", "__stream__", "__stream__")
    values = (None, b"", b"1", b",", b"1,0,0", b"1,0,", b",7", b"1,0,07", b",250000", b",1234567")
    rows = [
        tuple((random.choice(names), random.choice(values)) for _ in range(random.randrange(3)))
        for _ in range(500)
    ]
    sets = HeaderSets.of(rows)
    assert [sets.at(row) for row in range(len(rows))] == rows


def test_the_lines_of_a_pushed_stream_share_one_header_set():
    stream = PushedStream({"app": "shop"})
    assert len(HeaderSets.of([stream.headers(nanos) for nanos in (0, 7, 999_999)]).distinct) == 1


@pytest.mark.parametrize(
    "quoted", ["", "a", '\\"', 'a\\" \\"b', "a\\\\", 'a\\\\\\"b', "a\\", "\\x22"]
)
def test_escapes_in_the_quoted_parts_of_an_access_line_are_read_as_by_the_parser(quoted):
    start = "10.0.0.7 - - [31/Jan/2026:12:00:00 +0000]"
    texts = [f'{start} "{quoted}" 400 9', f'{start} "GET / HTTP/1.1" 200 9 "{quoted}" "{quoted}" x']
    found = {}
    for group in text_groups(np.arange(2), Texts(texts), np.ones(2, bool)):
        for index, row in enumerate(group.rows.tolist()):
            values = {name: group.values(name)[index] for name in group.members.keys}
            found[row] = {name: value for name, value in values.items() if value is not MISSING}
    layers = [text_layer(text, only_wrappers=False) for text in texts]
    assert found == {row: layer.fields for row, layer in enumerate(layers) if layer}
