"""Listings of fields, from the scan to the merged result."""

import json
from collections import Counter
from random import Random

import pytest

from millstream.v1.search_service_pb2 import SearchResponse
from millstream_server.logs.fields.bulk import parsed_lines
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.table import FORMATS
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ONLY_EVENTS
from millstream_server.search.language.parser import parse_query
from millstream_server.search.results.fields import collector as field_counts
from millstream_server.search.results.fields import merge as totals
from millstream_server.search.results.fields import pruning
from millstream_server.search.terms.groups import labeller_for, labels_in
from millstream_server.search.terms.values import EMPTY_TEXT, digest, exact
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.field_lists import calls_of, listing, responses_of
from tests.fakes.group_names import by_digest
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.odd_lines import SAMPLE_TEXTS, odd_lines
from tests.fakes.parsed_lines import lines_for_parsers, random_parsers
from tests.fakes.sealed_search import SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch
from tests.log_formats import WRAPPERS

pytestmark = pytest.mark.slow

# These are listed as `level` and `status`.
LIFTED = {"record.level.name", "@fields.status"}


async def fields_of(*lines, **options):
    result = await listing(MemoryCluster(logs=[lines]), **options)
    return {field.name: field for field in result.fields if field.name != "@topic"}


def counts(field):
    return {value.value: value.count for value in field.values}


def batches_of(values, headers=None, size=200):
    rows = enumerate(zip(values, headers or [()] * len(values), strict=True))
    stored = [(row, NOW_MS + row, None, value, list(own)) for row, (value, own) in rows]
    return [stored_batch(stored[at : at + size]) for at in range(0, len(stored), size)]


async def check_against_the_parser(values, headers=None, parsers=NO_PARSERS):
    log = UnsealedLog(batches_of(values, headers, len(values)))
    log.parsers = parsers
    result = await listing(log, top=1000)
    rows = zip(values, headers or [()] * len(values), strict=True)
    lines = [ParsedLine("logs", None, *row, parsers) for row in rows]
    assert result.total_lines == len(lines)
    for field in result.fields:
        named = LineField(field.name)
        expected = Counter(
            digest(label if label != EMPTY_TEXT else "")
            for line in lines
            for label in labels_in(
                named.read(line), labeller_for(named, line, is_exact=line.is_event)
            )
            if label or (named.read(line).own_texts and not line.is_event)
        )
        listed = counts(field)
        if parsers.reads_events:  # The name of a text has lost its mark. A number has none.
            listed = {
                exact(name) if digest(exact(name)) in expected else name: count
                for name, count in listed.items()
            }
        assert by_digest(listed, expected) == expected, field
        for value in field.values[:2]:
            assert sum(map(parse_query(value.condition).matches, lines)) == value.count, value


@pytest.mark.parametrize("seed", range(5))
async def test_values_and_conditions_of_odd_lines_agree_with_the_parser(seed):
    random = Random(seed)
    for _ in range(10):
        await check_against_the_parser(*odd_lines(random, 30))


@pytest.mark.parametrize("seed", range(2))
async def test_values_and_conditions_of_events_agree_with_the_parser(seed):
    random = Random(seed)
    for _ in range(8):
        await check_against_the_parser(*odd_lines(random, 30), ONLY_EVENTS)


@pytest.mark.parametrize("parsers", [NO_PARSERS, ONLY_EVENTS], ids=["lines", "events"])
@pytest.mark.parametrize("value", [None, "", [], {}, [None], [[]], {"floor": None}], ids=repr)
async def test_a_field_may_be_empty_in_every_record(value, parsers):
    for name in ("place", "level", "message", "trace_id"):
        values = [json.dumps({"id": number, name: value}).encode() for number in range(3)]
        await check_against_the_parser(values, None, parsers)


@pytest.mark.parametrize("row", FORMATS, ids=lambda row: row.name)
async def test_the_fields_of_every_format_are_listed_within_every_wrapper(row):
    random = Random(row.name)
    texts = [
        wrap(mutate(random, random.choice(row.samples).text))
        for wrap in (str, *WRAPPERS.values())
        for mutate in (lambda _, text: text, random.choice(list(MUTATIONS.values())))
    ]
    await check_against_the_parser([text.encode() for text in texts])
    for sample in row.samples:
        found = await fields_of(sample.text)
        assert sample.fields.keys() - found.keys() == sample.fields.keys() & LIFTED
        assert sample.level is None or counts(found["level"]) == {sample.level.upper(): 1}


@pytest.mark.sampled
@pytest.mark.parametrize("query", ["", "level>=error", "NOT service=shop", "error"])
async def test_a_listing_depends_neither_on_sealing_nor_on_chunks(query, tmp_path):
    random = Random(query)
    values, headers = map(list, odd_lines(random, 100))
    for number in range(600):
        line = {"level": ("info", "error")[number % 2], "service": "web", "n": number % 7}
        values.append(json.dumps(line).encode())
        headers.append(())
    batches, until = batches_of(values, headers, 20), str(NOW_MS + 650)
    expected = await listing(UnsealedLog(batches), query, until=until)
    unsealed, sealed = UnsealedLog(batches), SealedLog(tmp_path, batches, group_bytes=30_000)
    unsealed.is_late, sealed.is_late = lambda: random.random() < 0.05, lambda: random.random() < 0.5
    for log in (unsealed, sealed):
        for provisional in (False, True):
            assert await listing(log, query, until=until, provisional=provisional) == expected


async def test_aliases_and_prefixes_yield_one_field():
    found = await fields_of(
        {"msg": "a", "severity": "warn", "attributes": {"user": "Kim", "http": {"status": 200}}},
        {"message": "a", "level": 40, "extra": {"user": "kim"}, "http.status": 200.0},
        {"log": "level=warning msg=a user=kim http.status=200\n", "stream": "stdout"},
    )
    assert {name: counts(field) for name, field in found.items()} == {
        "message": {"a": 3},
        "level": {"WARNING": 3},
        "user": {"kim": 3},
        "http.status": {"200": 3},
        "stream": {"stdout": 1},
    }


async def test_an_alias_with_values_of_its_own_is_listed_with_all_its_lines():
    found = await fields_of({"message": "hello", "event": "login"}, {"event": "login"})
    assert counts(found["event"]) == {"login": 2}
    assert counts(found["message"]) == {"hello": 1, "login": 1}


async def test_a_key_that_begins_with_a_prefix_counts_every_line_that_its_condition_finds():
    log = MemoryCluster(logs=[[{"extra": {"id": 1, "n": 2}}], [{"extra.id": 1}]])
    found = {field.name: counts(field) for field in (await listing(log)).fields[1:]}
    assert found == {"extra.id": {"1": 2}, "id": {"1": 1}, "n": {"2": 1}}


@pytest.mark.parametrize("provisional", [False, True])
async def test_provisional_lists_are_marked_and_sent_on_request_once_a_second(provisional):
    times_ms = [0, 999, 1000, 5000]

    async def search(request, caller, aggregation):
        for remaining in (3, 2, 1, 0):
            await MemoryCluster(logs=[["a"]]).search("", aggregation, count={})
            yield SearchResponse(progress={"bytes_remaining": remaining})
            del times_ms[0]

    responses = await responses_of(search, lambda: times_ms[0], provisional=provisional)
    lists = [
        (each.list.total_lines, each.list.provisional) for each in responses if each.list.fields
    ]
    assert lists == [(1, True), (3, True)] * provisional + [(4, False)]


async def test_types_follow_the_json_and_coverage_excludes_null():
    found = await fields_of(
        {"id": "12", "ok": True, "tags": ["a", "A", "b"], "n": None, "trace_id": "0" * 32},
        {"id": "13", "ok": 1, "n": 1.5},
        "retrying n=3 ok=false",
    )
    assert {name: (field.types, field.lines) for name, field in found.items()} == {
        "id": (["string"], 2),
        "ok": (["boolean", "number"], 3),
        "tags": (["array", "string"], 1),
        "n": (["number", "null"], 2),
        "message": (["string"], 1),
    }


async def test_each_of_many_fields_lists_as_many_values_as_were_asked_for():
    lines = [{f"f{field}": f"v{number}" for field in range(40)} for number in range(1000)]
    found = await fields_of(*lines, top=1000)
    assert {len(found[name].values) for name in lines[0]} == {1000}


async def test_completion_counts_only_the_named_fields_and_the_values_with_a_text():
    lines = [{"attributes": {"path": path}, "msg": "x"} for path in ("/a", "/a", "/Cart")]
    names = ["path", "attributes.path", "absent"]
    found = await fields_of(*lines, fields=names, value_contains="cAR")
    assert {name: (counts(field), field.lines) for name, field in found.items()} == dict.fromkeys(
        names[:2], ({"/Cart": 1}, 3)
    )


@pytest.mark.parametrize("seed", range(5))
async def test_counts_are_within_their_errors_when_values_and_fields_are_dropped(seed, monkeypatch):
    monkeypatch.setattr(field_counts, "_SENT_PER_FIELD_MAX", 15)
    monkeypatch.setattr(totals, "_VALUES_KEPT_PER_FIELD", 8)
    monkeypatch.setattr(pruning, "FIELDS_MAX", 12)
    random = Random(seed)

    def number():
        return int(random.paretovariate(0.4))

    partitions = [
        [{"id": f"{random.choice('uU')}{number()}", f"k{number()}": "x"} for _ in range(100)]
        for _ in range(20)
    ]
    pairs = [(k, v.lower()) for lines in partitions for line in lines for k, v in line.items()]
    names, values = Counter(name for name, _ in pairs), Counter(pairs)
    result = await listing(MemoryCluster(logs=partitions), top=1000)
    for field in result.fields[1:]:
        assert 0 <= names.pop(field.name) - field.lines <= field.lines_error
        for value in field.values:
            true_count = values.pop((field.name, value.value.lower()))
            assert 0 <= true_count - value.count <= value.count_error
        assert all(n <= field.count_error for (name, _), n in values.items() if name == field.name)
    assert max(names.values()) <= result.omitted_field_lines
    ids = result.fields[1]
    assert len(ids.values) <= 16
    assert ids.count_error > ids.values[0].count_error == 0


@pytest.mark.parametrize("part", ["", "ff"])
@pytest.mark.parametrize(
    "odd",
    [
        [],
        ["abcdefabcdef", "abcdefabcdeF"],
        ["1500.0000000", "1.50000000E3"],
        ["123456789012", 123456789012],
        ["a" * 11, "b" * 13],
        ["a" * 12 + "\nb", "c" * 10],
        ["é" * 12, "É" * 12],
    ],
)
async def test_many_ids_of_equal_length_are_counted_exactly_beside_odd_values(odd, part):
    random = Random(1)
    ids = [f"{random.getrandbits(48):012x}" for _ in range(1200)]
    ids += ids[-3:] * 4 + odd * 3
    log = UnsealedLog(batches_of([json.dumps({"id": each}).encode() for each in ids]))
    [field] = (await listing(log, fields=["id"], value_contains=part)).fields
    expected = Counter(digest(str(each)) for each in ids if part in str(each))
    assert field.distinct_values == len(expected)
    assert [value.count for value in field.values] == [n for _, n in expected.most_common(5)]
    assert all(expected[digest(value.value)] == value.count for value in field.values)


@pytest.mark.parametrize("seed", range(3))
async def test_rare_keys_and_odd_lines_among_uniform_lines_agree_with_the_parser(seed):
    random = Random(seed)
    lines = [{"level": "warn", "n": number % 7} for number in range(600)]
    for number, value in enumerate([None, True, 1.5, "2", [1, "a"], {"a": 1}]):
        random.choice(lines)["n"] = random.choice(lines)[f"rare{number}"] = value
    values = [json.dumps(line).encode() for line in lines] + list(odd_lines(random, 5)[0])
    random.shuffle(values)
    await check_against_the_parser(values)
    names = {field.name for field in (await listing(UnsealedLog(batches_of(values)))).fields}
    assert names >= {"rare0", "rare1", "rare2", "rare3", "rare4", "rare5.a"}


@pytest.mark.parametrize("alphabet", ["0123456789abcdef", "ghijklmnopqrstuvwxyz"])
async def test_ids_as_names_are_reported_and_do_not_displace_a_rare_field(alphabet):
    random = Random(1)
    lines = [{"carts": {"".join(random.choices(alphabet, k=12)): 1}} for _ in range(1500)]
    result = await listing(MemoryCluster(logs=[[{"zone": "b"}, *lines[:1200] * 2], lines[1200:]]))
    assert len(result.fields) == pruning.FIELDS_MAX
    assert "zone" in {field.name for field in result.fields}
    assert result.omitted_field_lines >= 2


async def test_names_that_cannot_be_listed_are_reported():
    lines = [{name: 1, "a b": 2} for name in ("", "x" * 201, "\ud800", "@topic")]
    result = await listing(MemoryCluster(logs=[lines]))
    assert [field.query_name for field in result.fields] == ["@topic", '"a b"']
    assert result.omitted_field_lines == 4


async def test_a_list_of_many_long_values_fits_into_a_message():
    lines = [{f"f{k}": f"{n}{'🔥' * 190}" for k in range(8)} for n in range(400)]
    result = await listing(MemoryCluster(logs=[lines]), top=1000)
    assert result.ByteSize() < 4 << 20
    assert all(field.values for field in result.fields)


@pytest.mark.parametrize(
    "odd",
    [[("ab", b"")], [("ab", None)], [("a", b""), ("b", b"")], [("ac", b"")], [("ab", b"x")], []],
)
async def test_one_line_with_other_headers_stays_apart_in_a_sealed_file(odd, tmp_path):
    batches = batches_of([b"line"] * 3, [[("ab", b"")], odd, [("ab", b"")]])
    assert await listing(SealedLog(tmp_path, batches)) == await listing(UnsealedLog(batches))


@pytest.mark.parametrize(
    "spell",
    [
        lambda names: json.dumps({"msg": "snapshot", **dict.fromkeys(names, 1)}),
        lambda names: json.dumps({"msg": "snapshot", **{name: {"n": 1} for name in names}}),
        lambda names: " ".join(["msg=snapshot", *(f"{name}=1" for name in names)]),
    ],
    ids=["json", "nested", "logfmt"],
)
async def test_the_surplus_names_of_wide_lines_are_dropped_before_their_values_are_counted(
    spell, monkeypatch
):
    monkeypatch.setattr(pruning, "FIELDS_MAX", 40)
    monkeypatch.setattr(field_counts, "_COUNTED_FIELDS_MAX", 120)
    counted = calls_of(field_counts._Tally, "add", monkeypatch)
    texts = [spell([f"m{line}_{key}" for key in range(500)]) for line in range(4)]
    result = await listing(UnsealedLog(batches_of([text.encode() for text in texts])))
    assert len(counted) < 60
    assert result.total_lines == 4
    assert 1 <= result.omitted_field_lines <= 2
    assert counts({field.name: field for field in result.fields}["message"]) == {"snapshot": 4}


async def test_the_fields_of_usual_lines_are_listed_without_the_line_parser(monkeypatch):
    parsed = calls_of(parsed_lines, "occurrences_of", monkeypatch)
    texts = [
        *(text for text in SAMPLE_TEXTS if "\n" not in text and "\\n" not in text),
        '{"msg":"paid","tags":["a","b"],"user":{"id":7}}',
        "12:00:00 INFO found [Order(id=1, n=2), Order(id=2, n=2)]",
    ]
    values = [text.encode() for text in texts] * 20
    headers = [[("service", b"shop"), ("zone", b"a")]] * len(values)
    result = await listing(UnsealedLog(batches_of(values, headers, len(values))))
    found = {field.name: counts(field) for field in result.fields}
    assert (found["tags"], found["n"]) == ({"a": 20, "b": 20}, {"2": 20})
    assert found["zone"] == {"a": len(values)}
    assert not parsed


async def test_a_field_in_a_wrapper_a_line_and_a_header_needs_no_line_parser(monkeypatch):
    parsed = calls_of(parsed_lines, "occurrences_of", monkeypatch)
    texts = [f"12:00:{row:02} INFO evicted pod=web-{row}\n" for row in range(50)]
    wrapped = [{"log": text, "stream": "stdout", "time": "2026-01-31T12:00:00Z"} for text in texts]
    values = [json.dumps(line).encode() for line in wrapped]
    await check_against_the_parser(values, [[("pod", b"kubelet")]] * len(values))
    assert not parsed


@pytest.mark.parametrize("seed", range(3))
async def test_values_in_several_parts_of_a_line_count_as_the_parser_says(seed):
    random = Random(seed)
    names = ("host", "hostname", "time", "ts", "pid", "user", "status")

    def members():
        chosen = random.sample(names, random.randrange(4))
        return {name: random.choice(("a", "b", "c", "A", 7, None)) for name in chosen}

    def pairs():
        return " ".join(f"{name}={value}" for name, value in members().items())

    def around(text):
        return random.choice(
            (
                text,
                json.dumps({"msg": text, **members()}),
                json.dumps({"msg": text, "extra": members(), **members()}),
                f"msg={json.dumps(text)} {pairs()}",
                f"Jan 31 12:00:00 web cart[3]: {text}",
                random.choice(list(WRAPPERS.values()))(text),
            )
        )

    starts = (
        "paid",
        "12:00:00 INFO paid",
        "GET /?user=u",
        '::1 - u [31/Jan/2026:12:00:00] "-" 502 0',
    )
    texts = [around(around(f"{random.choice(starts)} {pairs()}")) for _ in range(300)]
    headers = [[(name, b"h") for name in random.sample(names, random.randrange(3))] for _ in texts]
    await check_against_the_parser([text.encode() for text in texts], headers)


async def test_a_few_matches_in_each_of_many_row_groups_are_parsed_together(tmp_path, monkeypatch):
    portions = calls_of(field_counts, "LineNames", monkeypatch)
    values = [json.dumps({"n": row % 50, "text": "x" * 200}).encode() for row in range(400)]
    result = await listing(SealedLog(tmp_path, batches_of(values, size=20)), "n=7")
    assert (result.total_lines, len(portions)) == (8, 1)


@pytest.mark.parametrize("copies", [1, 100])
async def test_keys_are_listed_beside_members_of_that_name(copies):
    keys = (b"a", None, b"b", b"a") * copies
    stored = [(row, NOW_MS, key, b'{"key":"a"}' * (row % 2), []) for row, key in enumerate(keys)]
    [field] = (await listing(UnsealedLog([stored_batch(stored)]), fields=["key"])).fields
    assert (counts(field), field.lines) == ({"a": 3 * copies, "b": copies}, 4 * copies)


async def test_lifted_fields_with_repeated_names_are_listed():
    found = await fields_of('{"@fields":{"n":1,"n":2,"m":3},"m":4}')
    assert {name: counts(field) for name, field in found.items()} == {"n": {"1": 1}, "m": {"4": 1}}


@pytest.mark.parametrize("seed", range(3))
async def test_the_fields_of_users_parsers_are_listed(seed):
    random = Random(seed)
    await check_against_the_parser(*lines_for_parsers(random, 3 + seed % 3), random_parsers(random))
