"""Signatures that are computed in bulk, against those of the line parser."""

import json
import uuid
from random import Random

import pytest

from millstream_server.logs.columns.buffers import listed
from millstream_server.logs.patterns.bulk import line_signatures as bulk
from millstream_server.logs.patterns.bulk.shapes import shapes_of
from millstream_server.logs.patterns.bulk.zeroed_texts import END, zeroed_texts
from millstream_server.logs.patterns.generalizing import generalized, zeroed
from millstream_server.logs.patterns.signatures import example_of, short_example, signature_of
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.event_lines import MixedRecords
from tests.fakes.odd_lines import SAMPLE_TEXTS, Records, odd_lines
from tests.fakes.parsed_lines import ParsedRecords, lines_for_parsers, random_parsers
from tests.log_formats import WRAPPERS

# In these forms, # stands for a random word with a digit.
FORMS = (
    *(
        "#",
        "# #",
        "#-#",
        "#.#",
        "#_#",
        "#<*>",
        "<*>#",
        "é#",
        "用#",
        "# ms",
        "#:#",
        "#:#:#:#",
        "::#:#",
    ),
    *("db.shop:#", "localhost:# s", "Mon, # Jan #", "Mon\t#\x00Jan\u2003#", "Jan #", "#:<*>:#:#"),
    *(
        "GET /#?a=# HTTP/#",
        "GET /#:a: HTTP/1.1:#",
        "GET /a?x' HTTP/1.#",
        "GET /Mon HTTP/1.1 # Jan 1",
    ),
    *('a "#"', f'a "{"x" * 72} #"', f"a '{'x' * 36} GET /?' #{'y' * 32}'", '#="a"', "a '#' b"),
    *("#://a", "#:\\a", "http://#/#", "(#)", "<#", "x" * 98 + "#", "x " * 1996 + "# " * 3),
)
PARTS = ("1", "1", "23", "4567", "a", "F", "beef", "z", "err", "Error")
TRACE = "shop.NoStockException: {}\n\tat shop.Cart{}.pay(Cart.java:3)"
DETAIL_KEYS = (
    *("error", "err", "error.message", "exception", "exc_info", "stack", "err.stack", "message"),
    *("msg", "method", "exception.stacktrace", "level", "severity", "@t", "n"),
)
DETAILS = (
    *("", "tea", "mug 7", "no\nstock", "  at PayError: x", "KeyError: 7", "error", "audit", 50),
    *(True, None, 1.5, [], ["tea"], {}, TRACE.format("tea", 1), TRACE.format("mug", 2)),
    *("ERROR no stock", "WARN a=1", "level=error msg=lost", "msg=lost err=tea", '{"msg":"lost"}'),
    *('{"level":"error","msg":"lost"}', '{"level":"error","msg":""}', '{"type":"a"}'),
    *("\x1b[0mmsg=lost", "msg#033[0m=lost", '\ufeff{"msg":"lost"}', "\ufeffmsg=lost", "lost\r\n"),
)


def check_signatures(records):
    lines = records.parsed()
    found = bulk.signatures_of(lines)
    with_levels = bulk.signatures_of(lines, lines.cells("level"))
    assert [with_levels.distinct[code] for code in with_levels.codes] == [
        found.distinct[code] for code in found.codes
    ]
    assert len(set(found.distinct)) == len(found.distinct)
    for row, code in enumerate(found.codes):
        line = records.line(row)
        assert found.distinct[code] == signature_of(line), (line.value, line.headers)
        if found.messages[row] is not None and "HTTP/" not in found.messages[row]:
            assert short_example(found.messages[row], None) == example_of(line), line.value


def random_word(random):
    parts = random.choices(PARTS, k=random.choice((0, 0, 1, 2, 4)))
    parts.insert(random.randint(0, len(parts)), "7")
    return "".join(parts)


def detailed_lines(random, count):
    """Return similar objects in which messages, levels, exceptions and reasons compete."""
    members = [
        (
            random.choice(("", "", "", "attributes", "err", "message")),
            key,
            random.sample(DETAILS, 3),
        )
        for key in random.sample(DETAIL_KEYS, 4)
    ]
    wrap = random.choice((str, str, random.choice(list(WRAPPERS.values()))))
    values = []
    for _ in range(count):
        line = {}
        for parent, key, choices in random.sample(members, random.choice((3, 4, 4))):
            target = line.setdefault(parent, {}) if parent else line
            if isinstance(target, dict):
                target[key] = json.loads(json.dumps(random.choice(choices)))
        values.append(wrap(json.dumps(line)).encode())
    texts = (b"", None, b"tea", TRACE.format("pot", 3).encode())
    headers = [(), [(random.choice(("exception", "stack", "@x")), random.choice(texts))]]
    return Records(values, random.choices(headers, k=count))


@pytest.mark.parametrize("seed", range(4))
def test_events_among_log_lines_have_the_signatures_of_the_line_parser(seed):
    random = Random(seed)
    for make in (odd_lines, detailed_lines) * 3:
        check_signatures(MixedRecords(random, make(random, 40)))


@pytest.mark.parametrize("count", [1, 3, 3000])
def test_ids_are_zeroed_in_bulk_as_in_a_single_message(count):
    random = Random(count)
    parts = (
        "-",
        "-",
        "-7c1e",
        "-0badcafe",
        "-0badcafe",
        "deadbeef",
        "12",
        "f",
        "F",
        "x",
        "_",
        "é",
        "\n",
    )
    for _ in range(1 + 100 // count):
        messages = ["".join(random.choices(parts, k=random.randrange(20))) for _ in range(count)]
        assert listed(zeroed_texts(messages), b"") == [zeroed(text) + END for text in messages]


@pytest.mark.parametrize("seed", range(2))
def test_messages_of_one_shape_are_generalized_alike(seed):
    random = Random(seed)
    for form in (
        *FORMS,
        *map("".join, zip(*(random.sample(FORMS, 20) for _ in "ab"), strict=True)),
    ):
        pieces = form.split("#")
        messages = [
            "".join(piece + random_word(random) for piece in pieces[:-1]) + pieces[-1]
            for _ in range(40 if len(form) < 200 else 4)
        ]
        codes, shapes, _ = shapes_of(messages)
        results = {}
        for message, code in zip(messages, codes, strict=True):
            text = generalized(message)
            assert results.setdefault(shapes[code], text) == text, message


@pytest.mark.parametrize("seed", range(2))
def test_odd_lines_get_the_signatures_of_the_parser(seed):
    random = Random(seed)
    for _ in range(15):
        check_signatures(odd_lines(random, 30))
        check_signatures(detailed_lines(random, 40))


@pytest.mark.parametrize("wrapper", ["", *WRAPPERS])
def test_every_format_in_every_wrapper_gets_the_signatures_of_the_parser(wrapper):
    random = Random(wrapper)
    wrap = WRAPPERS.get(wrapper, str)
    mutated = [random.choice(list(MUTATIONS.values()))(random, text) for text in SAMPLE_TEXTS]
    check_signatures(Records([wrap(text).encode() for text in (*SAMPLE_TEXTS, *mutated)]))


@pytest.mark.parametrize("values", [[], [None], [b"{}"], [b"?"], [b"x" * 300_000]])
def test_signatures_of_lines_without_content(values):
    check_signatures(Records(values))


def calls_of(name, monkeypatch):
    calls = []
    function = getattr(bulk, name)
    monkeypatch.setattr(bulk, name, lambda *texts: calls.append(texts) or function(*texts))
    monkeypatch.setattr(bulk, "_BY_SHAPE", bulk._KnownTexts())
    monkeypatch.setattr(bulk, "_BY_TRACE", bulk._KnownTexts())
    return calls


def test_numbers_and_ids_of_any_length_are_generalized_only_once(monkeypatch):
    random = Random(1)
    calls = calls_of("generalized_from_zeroed", monkeypatch)
    for _ in range(2):
        values = [
            f"12:00:{row % 60:02} INFO Order {10 ** (row % 12)} of 10.0.{row}.7:{row * 99} took "
            f"{random.random() * 900:.2f}ms, id={uuid.UUID(int=random.getrandbits(128))} "
            f"[{random.getrandbits(128):032x}] veth0{random.getrandbits(24):x}".encode()
            for row in range(200)
        ]
        check_signatures(Records(values))
    assert len(calls) == 1


def test_a_repeated_stack_trace_is_read_only_once(monkeypatch):
    calls = calls_of("traced_text", monkeypatch)
    trace = TRACE.format("tea", 1)
    for row in range(3):
        text = f"12:00:0{row} ERROR Cannot pay\n{trace}"
        members = json.dumps({"msg": f"Order {row} failed", "exception": trace})
        check_signatures(Records([text.encode(), members.encode()] * 2))
    assert len(calls) == 2


def test_the_memory_for_known_shapes_is_bounded(monkeypatch):
    calls_of("generalized_from_zeroed", monkeypatch)
    monkeypatch.setattr(bulk, "_KNOWN_BYTES_MAX", 3000)
    check_signatures(Records([b"x" * size for size in range(90)]))
    assert len(bulk._BY_SHAPE) < 15


@pytest.mark.parametrize("seed", range(4))
def test_lines_with_users_parsers_have_the_signatures_of_the_line_parser(seed):
    random = Random(seed)
    check_signatures(ParsedRecords(lines_for_parsers(random), random_parsers(random)))
