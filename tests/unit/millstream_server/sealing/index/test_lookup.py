"""The index rules out no row group that has a hit, and nearly all others."""

import json
from base64 import b64encode
from itertools import product
from random import Random

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.formats.table import FORMATS
from millstream_server.sealing.index import bitmaps, windows
from millstream_server.sealing.index.bitmaps import build_bitmap
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.index.writer import encode_index
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.sealed.filter_literals import lookup_for
from tests.fakes.escaped_lines import MUTATIONS, queries_about
from tests.fakes.search_index import (
    IDENTITY,
    PARTS,
    UNCERTAIN,
    WRAPPINGS,
    Ranges,
    all_groups,
    broken_line,
    encoded,
    noise,
    opened,
    plain_bitmap,
    raw,
    unthinned_bitmap,
)
from tests.log_formats import WRAPPERS

pytestmark = pytest.mark.slow

UNRELATED = [b'{"level":"INFO","message":"paid"}']


def candidates(query, index):
    return lookup_for(parse_query(query).required()).candidates(index, all_groups(index))


@pytest.mark.sampled
@pytest.mark.parametrize("row", FORMATS, ids=lambda row: row.name)
def test_a_row_group_with_a_matching_line_is_a_candidate(row):
    random, values, hits = Random(row.name), [], 0
    for wrap, mutate in random.sample(list(product((str, *WRAPPINGS), MUTATIONS.values())), 20):
        text = random.choice(row.samples).text
        text = wrap(mutate(random, text)) if random.random() < 0.6 else mutate(random, wrap(text))
        values.append(text.encode())
    index = opened(encoded([value] for value in values))
    for group, value in enumerate(values):
        line = ParsedLine("t", None, value, ())
        for text in queries_about(random, line):
            if parse_query(text).matches(line):
                hits += 1
                assert group in candidates(text, index), (text, value)
    assert hits > 80


@pytest.mark.parametrize("seed", range(4))
def test_every_raw_or_parsed_text_of_nested_and_broken_lines_is_found(seed):
    random, groups = Random(seed), []
    for _ in range(400):
        value = broken_line(random)
        groups.append([raw(noise(random, 2)), value, raw(noise(random, 2))])
    index = opened(encoded(groups))
    for group, (_, value, _) in enumerate(groups):
        line = ParsedLine("t", None, value, ())
        texts = {value.decode("utf-8", "replace"), *line.texts(), *line.messages()}
        lookup = TextLookup([text] for text in texts)
        assert lookup.candidates(index, [group]) == [group], groups[group]
    assert len(candidates("somethingelse", index)) < len(groups) / 5


@pytest.mark.parametrize(
    ("query", "value"),
    [
        ("DEADLOCK", "NoDeadlocks"),
        ("ошибка", "ОШИБКА"),
        ("ошибка", json.dumps({"a": "ОШИБКА"})),
        ("数据", json.dumps({"a": "连接数据库"})),
        ("🔥🔥", json.dumps({"a": "🔥🔥"})),
        ("strasse", "Straße"),
        ("straße", "STRASSE"),
        ('"/a/b/cd"', r'{"path":"\/a\/b\/cd"}'),
        (r'"C:\\Windows\\temp"', json.dumps({"path": r"C:\Windows\temp"})),
        ('"disk is full"', WRAPPERS["docker"]("disk \x1b[1mis\x1b[0m full")),
        ("deadlock", WRAPPERS["docker"](WRAPPERS["journald-bytes"]("dead\x1b[0mlock"))),
        ("deadlock", WRAPPERS["journald"]("\x1b[1mdeadlock")),
        ("deadlock", '{"PRIORITY":"6","MESSAGE":["a deadlock","100"]}'),
        ("deadlock", WRAPPERS["docker"]('{"PRIORITY":"6","MESSAGE": [ "deadlock"]}')),
        ("deadlock", '{"PRIORITY":"6","MESSAGE":[[100,101],"deadlock"]}'),
        ("deadlock", '{"MESSAGE":[{"text":"deadlock"}]}'),
        ("amount=1234567", '{"amount":1.234567e6}'),
        ("request_id=*", '{"request_id":1}'),
        ("cart.coupon_code=*", '{"cart":{"coupon_code":1}}'),
        ("timeout OR deadlock", "deadlock"),
        ("paid deadlock", "paid deadlock"),
        ('message~"^deadlock.+"', "deadlock found"),
    ],
)
def test_only_the_row_group_with_the_text_is_a_candidate(query, value):
    assert parse_query(query).matches(ParsedLine("t", None, value.encode(), ()))
    index = opened(encoded([UNRELATED, [None, value.encode(), b""], []]))
    assert candidates(query, index) == [1]
    assert candidates("somethingelse", index) == []


@pytest.mark.parametrize("query", ["7f3a", "NOT deadlock", "deadlock OR full", "level=error"])
def test_a_query_without_a_long_required_text_rules_out_nothing(query):
    assert candidates(query, opened(encoded([UNRELATED] * 2))) == [0, 1]


@pytest.mark.parametrize("value", UNCERTAIN.values(), ids=UNCERTAIN)
def test_a_row_group_whose_text_is_uncertain_is_always_a_candidate(value):
    index = opened(encoded([UNRELATED, [value]]))
    assert candidates("anything", index) == [1]
    assert index.has_escapes(1)


def test_only_row_groups_with_escapes_are_flagged():
    plain = ["paid", r'{"a":"b\n\"c\""}', r"C:\users", "Ошибка", '{"MESSAGE":"paid"}']
    escaped = [r"\u0041", r"\\u0041", "\x1b[0m", "#033[0m", "Maß", '{"MESSAGE":[65]}']
    flagged = [text for text in plain + escaped if plain_bitmap([text.encode()]).has_escapes]
    assert flagged == escaped


def test_no_window_is_lost_between_the_pieces_of_a_large_text(monkeypatch):
    texts = [Random(1).randbytes(200).hex().encode()]
    whole = unthinned_bitmap(texts)
    monkeypatch.setattr(windows, "_PIECE_BYTES", 7)
    assert unthinned_bitmap(texts) == whole


def test_short_ids_have_few_false_candidates_in_row_groups_of_any_size():
    random = Random(1)
    sizes = [500, 2000, 10_000] * 3
    groups = [[random.randbytes(8).hex().encode() for _ in range(size)] for size in sizes]
    data = encoded(ids + UNRELATED * len(ids) for ids in groups)
    index = opened(data)
    found = [candidates(random.randbytes(4).hex(), index) for _ in range(500)]
    assert sum(map(len, found)) < 0.02 * len(found) * len(groups)
    assert len(data) < 4.5 * sum(sizes)
    file = Ranges(data)
    assert candidates(groups[4][9].decode(), SearchIndex(file, IDENTITY)) == [4]
    assert file.read_bytes < len(data) / 10


def traced_requests(random):
    def address():
        return ".".join(str(random.randrange(256)) for _ in range(4))

    return [(random.randbytes(16).hex(), address(), random.randrange(10**6)) for _ in range(1500)]


def test_bitmaps_of_every_thinning_share_a_file_and_keep_trace_ids_and_addresses_selective(
    monkeypatch,
):
    random = Random(1)
    groups = [traced_requests(random) for _ in windows.THINNINGS]
    built = []
    for thinning, requests in enumerate(groups):
        monkeypatch.setattr(bitmaps, "_thinning_for", lambda *_, chosen=thinning: chosen)
        lines = ["trace={} client={} took={}ms".format(*request) for request in requests]
        built.append(build_bitmap([*map(str.encode, lines), bytes(200_000)], 0, [0]))
    assert len(built[-1].bits) < 0.6 * len(built[0].bits)
    index = opened(b"".join(encode_index(IDENTITY, built, {})))
    assert index.bitmaps() == built
    for group, requests in enumerate(groups):
        texts = [[text] for trace, ip, took in requests[:20] for text in (trace, ip, f"={took}ms")]
        assert TextLookup(texts).candidates(index, [group]) == [group]
    absent = traced_requests(random)[:100]
    assert not any(candidates(trace, index) for trace, _, _ in absent)
    assert sum(len(candidates(ip, index)) for _, ip, _ in absent) < 0.01 * len(absent) * len(groups)


def test_a_bitmap_shrinks_with_the_compressed_values():
    random = Random(1)
    texts = [b"%s %s" % (random.randbytes(16).hex().encode(), b"paid " * 100) for _ in range(1500)]
    assert build_bitmap(texts, 100_000, [0]) == unthinned_bitmap(texts)
    assert 10_000 < len(build_bitmap(texts, 60_000, [0]).bits) < 12_600


def test_the_bitmap_of_random_text_is_bounded():
    text = b64encode(Random(1).randbytes(3 << 16))
    assert len(plain_bitmap([text]).bits) <= len(text) / 8


def test_candidates_keep_the_order_of_the_given_row_groups():
    index = opened(encoded([[b"deadlock"], UNRELATED] * 3))
    assert TextLookup([["deadlock"]]).candidates(index, [4, 3, 2]) == [4, 2]


def test_text_that_compresses_well_has_the_same_bitmap_as_any_other():
    random = Random(1)
    phrases = ("7", "2026", "1234567890123456", "sixteen letters,", "completed the request ")
    for count in range(100):
        values = [
            raw("".join(random.choices((*phrases * 9, *PARTS), k=6))) for _ in range(count % 9)
        ]
        assert build_bitmap(values, 0, [0]) == unthinned_bitmap(values)
