"""A vocabulary rules out no zone that has a match, and nearly all others."""

import json
from base64 import b64encode
from hashlib import sha256
from random import Random

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.formats.table import FORMATS
from millstream_server.sealing.index import vocabulary, writer
from millstream_server.sealing.index.layout import NORMALIZATION_VERSION
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.places import ALL_PLACES, ENVELOPES, Zones
from millstream_server.sealing.index.reader import UnusableIndexError
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.sealed.filter_literals import lookup_for
from tests.fakes.escaped_lines import MUTATIONS, queries_about
from tests.fakes.search_index import (
    IDENTITY,
    UNCERTAIN,
    WRAPPINGS,
    broken_line,
    opened,
    plain_bitmap,
    raw,
    unthinned_bitmap,
)


def index_file(values, envelopes=()):
    """Return the index of one row group, in which each value is a page."""
    bitmap = unthinned_bitmap([*values, *envelopes], page_bounds=range(len(values) + 1))
    return b"".join(writer.encode_index(IDENTITY, [bitmap], {}))


def places(text, index):
    [[found]] = TextLookup([[text]]).places(index, [0])
    return found


def has_zone(lookup, index, zone):
    [of_sets] = lookup.places(index, lookup.candidates(index, [0]))
    return all(found >> zone & 1 for found in of_sets)


@pytest.fixture(params=["words", "trigrams"])
def either_form(request, monkeypatch):
    monkeypatch.setattr(vocabulary, "_LISTED_BYTES_MIN", 1 << 20 if request.param == "words" else 0)


@pytest.mark.parametrize("seed", range(3))
def test_a_skipped_zone_has_no_part_of_a_raw_or_parsed_text(seed, either_form):
    random = Random(seed)
    values = [broken_line(random) for _ in range(63)]
    index = opened(index_file(values))
    for zone, value in enumerate(values):
        line = ParsedLine("t", None, value, ())
        for text in sorted({value.decode("utf-8", "replace"), *line.texts(), *line.messages()}):
            starts = random.choices(range(len(text) + 1), k=5)
            for part in (text, *(text[at : at + random.randrange(3, 12)] for at in starts)):
                assert places(part, index) >> zone & 1, (part, value)
    assert places("zqx", index).bit_count() < len(values) / 3


@pytest.mark.slow
@pytest.mark.parametrize("part", range(3))
def test_a_skipped_zone_has_no_line_that_matches_a_query(part):
    random = Random(part)
    values = []
    for row in FORMATS[part::3]:
        wrap = random.choice((str, str, *WRAPPINGS))
        mutate = random.choice(list(MUTATIONS.values()))
        values.append(wrap(mutate(random, random.choice(row.samples).text)).encode())
    index = opened(index_file(values))
    hit_count = 0
    for zone, value in enumerate(values):
        line = ParsedLine("t", None, value, ())
        for query in queries_about(random, line):
            term = parse_query(query)
            if term.matches(line):
                hit_count += 1
                assert has_zone(lookup_for(term.required()), index, zone), (query, value)
    assert hit_count > 50


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("OOM", "OOMKilled2"),
        ("OOM", "x7oom9"),
        ("OOM", "\udcffoom\udcff"),
        ("OOM", r'{"a":"o\u004fm"}'),
        ("OOM", "O\x1b[1mOM"),
        ("OOM", '{"MESSAGE":[79,79,77]}'),
        ("kill", "\N{KELVIN SIGN}ILL"),
        ("maß", "MASS"),
        ("шиб", json.dumps("ОШИБКА")),
        ("据", "连接数据库"),
        ("a\ndisk", r'"a\ndisk"'),
        ("ould not seria", "could not serialize"),
    ],
)
def test_only_the_zone_with_a_text_remains(text, value, either_form):
    index = opened(index_file([b"paid", raw(value), None], [b"app", b"shop"]))
    assert places(text, index) == 0b10


def test_a_word_within_a_phrase_must_be_whole():
    index = opened(index_file([b"is not ok", b"is note ok", b"is knot ok"], [b"nothing"]))
    found = [places(text, index) for text in ("s not o", "s not", "not o", "not")]
    assert found == [0b001, ENVELOPES | 0b011, 0b101, ENVELOPES | 0b111]


@pytest.mark.parametrize("text", ["ok", "502", "facade", "7f3a9c"])
def test_a_text_without_a_listed_word_may_be_anywhere(text):
    assert places(text, opened(index_file([b"paid"]))) == ALL_PLACES


def test_a_fragment_of_very_many_words_may_be_anywhere(monkeypatch):
    monkeypatch.setattr(vocabulary, "_MATCHING_WORDS_MAX", 1)
    assert places("oom", opened(index_file([b"room", b"zoom", b"doom"]))) == ALL_PLACES


@pytest.mark.parametrize("value", UNCERTAIN.values(), ids=UNCERTAIN)
@pytest.mark.parametrize("text", ["oom", "7f3a9c1b7f3a9c1b"])
def test_an_uncertain_text_costs_only_its_place(text, value):
    index = opened(index_file([b"paid", value, b"sent"]))
    assert TextLookup([[text]]).candidates(index, [0]) == [0]
    assert places(text, index) == 0b10
    assert places(text, opened(index_file([b"paid"], [value]))) == ENVELOPES


def test_random_ids_in_every_line_leave_the_vocabulary_small_and_selective():
    random = Random(1)
    values = [b"paid the order " * 15 + b64encode(random.randbytes(15)) for _ in range(2560)]
    values[300] += b" could not serialize access"
    bitmap = unthinned_bitmap(values, page_bounds=[0, len(values)])
    assert len(bitmap.vocabulary) < sum(map(len, values)) / 100
    index = opened(b"".join(writer.encode_index(IDENTITY, [bitmap], {})))
    assert places("could not serialize access", index) == 0b10


def test_row_groups_with_and_without_a_vocabulary_share_a_file():
    values = [b"paid", UNCERTAIN["nested colours"]]
    bitmaps = [plain_bitmap([b"paid"]), unthinned_bitmap(values, page_bounds=[0, 1, 2])]
    index = opened(b"".join(writer.encode_index(IDENTITY, bitmaps, {})))
    assert index.bitmaps() == bitmaps
    assert TextLookup([["oom"]]).places(index, [0, 1]) == [[ALL_PLACES], [0b10]]


def test_a_corrupt_vocabulary_is_reported():
    data = bytearray(index_file([b"oom"]))
    data[-10] ^= 1
    with pytest.raises(UnusableIndexError):
        places("oom", opened(data))
    with pytest.raises(UnusableIndexError):
        opened(data).verify()


def test_a_vocabulary_from_another_version_of_unicode_rules_out_only_ascii(monkeypatch):
    monkeypatch.setattr(writer, "unidata_version", "9.0.0")
    index = opened(index_file([b"paid", "Jürgen".encode()]))
    assert (places("jürgen", index), places("ошибка", index)) == (0b10, ALL_PLACES)


def test_the_zones_and_the_words_change_only_with_a_version():
    """Otherwise, existing vocabularies would hide hits."""
    assert Zones([0, 1, 800, 1311]).bounds == [0, 1, 267, 533, 800, 1311]
    assert Zones([0, 31_000, 62_000]).bounds == [*range(0, 62_001, 1000)]
    texts = {1: bytes(range(256)) + b" ab abc abg", ENVELOPES: b64encode(Random(1).randbytes(9000))}
    stored = vocabulary.Vocabulary(vocabulary.build_vocabulary(texts))._stored
    digest = sha256(stored.words + stored.masks + stored.trigrams[ENVELOPES]).hexdigest()[:16]
    assert (NORMALIZATION_VERSION, digest) == (1, "023f54b871efd981")
