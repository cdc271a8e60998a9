"""Lines that are read in bulk become the same entries as lines that are read one by one."""

import sys
from datetime import UTC
from functools import partial
from random import Random
from zoneinfo import ZoneInfo

import pytest

from millstream.v1 import parser_service_pb2 as pb
from millstream_server.logs.entries import reader
from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.entries.source_parsers import WITHOUT_PARSERS, ParserSource
from millstream_server.logs.formats.table import FORMATS
from millstream_server.logs.ingestion.text import slices
from millstream_server.logs.parsers.definitions.definition import rule_of
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from tests.unit.millstream_server.logs.entries import test_reader as examples

NOW_MS = examples.ms("2026-11-01T00:00:00Z")
# Berlin's clocks pass through 02:00 to 03:00 twice on this day.
TIMES = [
    "2026-10-25 0{hour}:{minute}:{second},{fraction}",
    "2026-10-25T0{hour}:{minute}:{second}.{fraction}Z",
    "2026-10-25 0{hour}:{minute}:{second}:{fraction}",
    "2026-13-25 0{hour}:{minute}:{second}",
    "1969-12-31 23:59:{second}",
    "Oct 25 0{hour}:{minute}:{second}",
    "Oct 25, 2026 {hour}:{minute}:{second} PM",
    "25/Oct/2026:0{hour}:{minute}:{second} +0200",
    "{hour}/10/2026 01:{minute}:{second}",
    "17929{minute}{second}{hour}",
    "17929{minute}{second}{hour}.{fraction}",
    "1.7929{minute}e9",
    "25/Oct/2026:0{hour}:{minute}:{second}.123",
]
LINES = [
    "{time} INFO paid",
    "[{time}] ERROR café",
    "<11>{time} web cart[7]: paid",
    "{time} web cart[7]: ERROR no stock",
    '{{"ts": "", "time": "{time}", "msg": "paid"}}',
    '{{"time": "soon", "@t": "{time}"}}',
    '{{"time": ["{time}"], "cut',
    "level=info time={time}",
    "paid at {time}",
    "paid",
    "paid by 10.0.0.7",
    "web7 [{time}] paid",
    "web7 order 17929000001 t={time}",
    "INFO order 17929000001",
    "{time}\tERROR\tcart.go:7\tno stock",
    "{time} | INFO | paid",
    '{{"level": 30, "time": {time}}}',
    'level=info ts="{time}" msg=paid',
    'level=info ts="{time}" msg=paid time=2026-01-05T08:00:00Z',
    'a="b ts=2026-01-05T08:00:00Z" ts={time}',
    "level=info msg=paid ts={time}",
    "[warn] {time} no stock",
    "\x1b[31mERROR\x1b[0m {time} no stock",
    "E, [{time} #7] ERROR -- : no stock",
    'shop:80 10.0.0.7 - - [{time}] "GET / HTTP/1.1" 200 7',
]
# Each takes a line and the name of a stream.
WRAPPERS = [
    examples.cri,
    examples.docker,
    partial(examples.docker, attrs={"app": "cart"}),
    lambda text, stream: f"{stream}-1  | {text}\n",
    lambda text, stream: f"[pod/cart/{stream}] {text}\n",
]
ODD_WRAPPERS = [
    *WRAPPERS,
    partial(examples.cri, partial=True),
    partial(examples.docker, partial=True),
    partial(examples.docker, unknown=1),
    lambda text, stream: examples.docker(text, stream).replace('"time"', '"log": "a", "time"'),
    lambda text, stream: examples.docker(f"#033[0m{text}", stream),
    lambda text, stream: f"{text}\n",
]
FRAMES = "\n".join(["\tat shop.Cart.pay(Cart.java:3)", "    at pay (cart.js:3:7)"] * 4)
PYTHON_FRAMES = "\n".join(['  File "cart.py", line 3, in pay', "    pay()", "    ^^^^^"] * 3)
ODD_LINES = [
    *(entry for entries in examples.ENTRIES.values() for entry in entries),
    *(sample.text for row in FORMATS for sample in row.samples),
    *examples.EVENTS,
    *("", " ", "\t", "x" * 300, "\udcff", "\ufeffa\r", "Started at 2026-10-25 01:00:00"),
    "\n".join(examples.syslog(line, 7) for line in [examples.ERROR, *examples.PYTHON.split("\n")]),
    "Oct 25 02:00:00 web cart[7]: #011at shop.Cart.pay(Cart.java:3)",
    *(f"{first}\n{FRAMES}" for first in (examples.ERROR, "panic: no", "# Time: 7", "\tindented")),
    f"{examples.ERROR}\nshop.NoStockException: tea\nmilk\n{FRAMES}\nCaused by: it\n{FRAMES}",
    f"Traceback (most recent call last):\n{PYTHON_FRAMES}\nKeyError: 7\n{PYTHON_FRAMES}",
    examples.cri("paid", "stdout"),
    examples.docker("pa", "stderr", partial=True),
]
NGINX = pb.PARSER_SYNTAX_NGINX
PYTHON = pb.PARSER_SYNTAX_PYTHON
PATTERN = pb.PARSER_SYNTAX_PATTERN
REGEX = pb.PARSER_SYNTAX_REGEX
LOGBACK = pb.PARSER_SYNTAX_LOGBACK
# The syntax and the format of a parser, and lines for it.
FORMATS_OF_USERS = [
    (PATTERN, "<level>~<time>~<message>", ["ERROR~{time}~café", "x~{time}~", "INFO~-~a", "x~-~a"]),
    (PATTERN, "<time> <level> <message>", ["{time} INFO paid", "\x1b[31m{time} ERROR no stock"]),
    (PATTERN, "<level> <message>", ["ERROR at {time}", "paid by Ann"]),
    (PATTERN, "<time> web <message>", ["{time} web cart[7]: ERROR no stock"]),
    (NGINX, '$remote_addr|$msec|"$request" $status', ['::1|1792900000.123|"GET / HTTP/1.1" 502']),
    (REGEX, r"^\S+ \[(?P<time>[^]]+)\](?: (?P<status>\d+))?", ["::1 [{time}] 200", "a [{time}]"]),
    (LOGBACK, "[%d] %p %m (%c)%n", ["[{time}] INFO paid (shop.Cart)", "[{time}] WARN no"]),
    (PYTHON, "%(asctime)s.%(msecs)d %(message)s", ["{time}.5 paid", "{time}.250 paid"]),
]
# The layout of a parser's times, and such a time.
LAYOUTS = [
    ("%d.%m.%y %Hh%M", "25.10.26 0{hour}h{minute}"),
    ("%d.%m.%y %H:%M:%S", "2{hour}.1{hour}.26 0{hour}:{minute}:{second}"),
    ("%m-%d %k:%M:%S.%f", "10-25 {hour}:{minute}:{second}.{fraction}"),
    ("%H%M/%S%z", "0{hour}{minute}/6{second[1]}+0200"),
    ("%s+%f", "17929{minute}{second}{hour}+{fraction}"),
]


def parsers_of(*definitions):
    rules = ParserSet(map(rule_of, definitions))
    return ParserSource(lambda: rules, ())


def random_parsed_source(chance):
    """Return some lines, and parsers that match many of them."""
    layouts = chance.sample(chance.choice([LAYOUTS, [("", time) for time in TIMES]]), 2)
    definitions = []
    lines = chance.sample(LINES, chance.choice([0, 0, 1]))
    for syntax, text, own_lines in chance.sample(FORMATS_OF_USERS, chance.choice([1, 2])):
        parser = pb.Parser(name=f"p{len(definitions)}", syntax=syntax, format=text)
        parser.where = chance.choice(["", "", "", "stream=stdout", "service=stderr"])
        if "time" in text:
            parser.time_layout, _ = layouts[0]
            parser.time_zone = chance.choice(["", "", "Europe/Paris", "+05:00"])
        definitions.append(parser)
        lines += own_lines[: chance.choice([1, 4])]
    times = [time for _, time in layouts[: chance.choice([1, 1, 2])]]
    data = random_source(chance, lines, times)
    return in_containers(data, chance) if chance.random() < 0.4 else data, parsers_of(*definitions)


def random_source(chance, lines=None, times=None):
    oddness = chance.choice([0, 0.02, 0.1, 0.5])
    lines = lines or chance.sample(LINES, chance.choice([1, 1, 3]))
    times = times or chance.sample(TIMES, chance.choice([1, 1, 3]))
    hours = chance.choice(["1", "12", "34"])

    def line():
        if chance.random() < oddness:
            return chance.choice(ODD_LINES)
        time = chance.choice(times).format(
            hour=chance.choice(hours),
            minute=chance.choice(["00", "59"]),
            second=chance.choice(["00", "01", "59"]),
            fraction=chance.randrange(10 ** chance.randint(1, 9)),
        )
        return chance.choice(lines).format(time=time)

    return "\n".join(line() for _ in range(120)).encode(errors="surrogateescape")


def random_container_source(chance):
    return in_containers(random_source(chance), chance)


def in_containers(data, chance):
    usual = chance.choice(WRAPPERS)
    oddness = chance.choice([0, 0.03, 0.3])
    switches = chance.choice([0, 0.05, 0.5])
    streams = ["stdout", "stderr"]
    lines = []
    for text in data.decode(errors="surrogateescape").split("\n"):
        if chance.random() < switches:
            streams.reverse()
        wrap = chance.choice(ODD_WRAPPERS) if chance.random() < oddness else usual
        lines.append(wrap(text, streams[0]))
    return "".join(lines).encode(errors="surrogateescape")


def steps_of(data, seed, parsers=WITHOUT_PARSERS):
    """Return the entries and the reader's state after each portion."""
    chance = Random(seed)
    zone = chance.choice([UTC, ZoneInfo("Europe/Berlin")])
    source = EntryReader(
        zone, chance.choice([400, 10**5, 10**5]), split_seed="seed", parsers=parsers
    )
    size = chance.choice([1_500, 4_000, 10**6])
    steps = []
    now_ms = NOW_MS
    for start in range(0, len(data), size):
        now_ms += chance.choice([0, 3_000])
        entries = source.feed(data[start : start + size], now_ms)
        steps.append((entries, source.position, source.timed_count, source.splits))
    return [*steps, source.finish(now_ms)]


@pytest.mark.slow
@pytest.mark.parametrize("source_of", [random_source, random_container_source])
def test_runs_of_lines_have_the_entries_of_single_lines(source_of, monkeypatch):
    sources = {seed: source_of(Random(seed)) for seed in range(60)}
    in_bulk = {seed: steps_of(data, seed) for seed, data in sources.items()}
    monkeypatch.setattr(reader, "_BULK_LINES_MIN", sys.maxsize)
    for seed, data in sources.items():
        assert in_bulk[seed] == steps_of(data, seed), seed


@pytest.mark.slow
def test_runs_of_parsed_lines_have_the_entries_of_single_lines(monkeypatch):
    sources = {seed: random_parsed_source(Random(seed)) for seed in range(150)}
    in_bulk = {seed: steps_of(data, seed, parsers) for seed, (data, parsers) in sources.items()}
    monkeypatch.setattr(reader, "_BULK_LINES_MIN", sys.maxsize)
    for seed, (data, parsers) in sources.items():
        assert in_bulk[seed] == steps_of(data, seed, parsers), seed


@pytest.mark.parametrize(
    "time",
    [
        "2026-01-05-08.00.07",
        "2026.01.05 - 8.00.07",
        "2026/01/05_08:00.07",
        "20260105T080007",
        "Jan  5 08:00:07",
        "1767600007",
        "1767600007000000000",
        "1.767600007e+09",
    ],
)
def test_a_time_within_a_line_is_found_in_any_notation(time):
    entries = examples.read(f'level=info ts="{time}" msg=paid\n' * 20)
    assert {entry.timestamp_ms for entry in entries} == {examples.ms("2026-01-05T08:00:07Z")}


def test_merging_the_slices_of_an_upload_changes_no_entry(monkeypatch):
    def entries_of(data):
        by_slice = slices.entries_by_slice(EntryReader(split_seed="seed"), data, NOW_MS)
        return [entry for entries in by_slice for entry in entries]

    sources = [random_source(Random(seed)) for seed in range(25)]
    monkeypatch.setattr(slices, "_SLICE_BYTES", 200)
    monkeypatch.setattr(slices, "_MERGED_BYTES", 2_000)
    merged = list(map(entries_of, sources))
    monkeypatch.setattr(slices, "_MERGED_LINES_MAX", -1)
    assert merged == list(map(entries_of, sources))


@pytest.mark.parametrize(
    "lines",
    [
        f"{examples.INFO}\n",
        f'{{"time": "{examples.NOW}"}}\n',
        '{"ts": 1769860800.123}\n',
        f"level=info ts={examples.NOW} msg=paid\n",
        f"[warn] {examples.NOW} no stock\n",
        f"{examples.NOW} | INFO | paid\n",
        '10.0.0.7 - - [05/Jan/2026:08:00:00 +0000] "GET / HTTP/1.1" 200 7\n',
        "paid by 10.0.0.7\n",
        examples.cri(f"{examples.NOW}\tINFO\tcart.go:7\tpaid", "stderr"),
        *(wrap("paid", "stdout") + wrap("slow disk", "stderr") for wrap in WRAPPERS),
    ],
)
def test_no_python_function_runs_once_per_line_of_a_usual_source(lines):
    assert_no_calls_per_line(lines, WITHOUT_PARSERS)


@pytest.mark.parametrize("wrap", [lambda text, _: f"{text}\n", *WRAPPERS])
@pytest.mark.parametrize(
    ("syntax", "text", "layout", "line"),
    [
        (NGINX, "$status|$time_local|$remote_addr", "", "200|05/Jan/2026:08:00:00 +0000|::1"),
        (NGINX, "$remote_addr|$status", "", "::1|200"),
        (NGINX, "$remote_addr|$time_local|$status", "", "a line of another program"),
        (PATTERN, "<level>~<time>~<message>", "%d.%m.%y %Hh%M", "INFO~31.01.26 12h00~paid"),
        (PYTHON, "%(asctime)s.%(msecs)d %(message)s", "%H:%M:%S", "12:00:01.5 paid"),
        (LOGBACK, "%d %p %m%n", "", "2026-01-31 11:00:00,000 INFO paid"),
    ],
)
def test_only_re2_runs_python_once_per_line_with_a_parser(syntax, text, layout, line, wrap):
    parsers = parsers_of(pb.Parser(syntax=syntax, format=text, time_layout=layout))
    assert_no_calls_per_line(wrap(line, "stdout"), parsers)


@pytest.mark.parametrize(
    ("heading", "frames"),
    [("shop.NoStockException: tea", FRAMES), ("Traceback (most recent call last):", PYTHON_FRAMES)],
)
def test_no_python_function_runs_once_per_frame_of_a_stack_trace(heading, frames):
    def calls_for(repetitions):
        text = f"{examples.ERROR}\n{heading}\n" + f"{frames}\n" * repetitions
        return calls_to_read(text, WITHOUT_PARSERS, entries=1)

    calls_for(20)
    assert calls_for(30) + 100 > calls_for(60)


def assert_no_calls_per_line(lines, parsers):
    def calls_for(repetitions):
        return calls_to_read(lines * repetitions, parsers, lines.count("\n") * repetitions)

    calls_for(20)  # The first use compiles patterns.
    assert calls_for(300) + 100 > calls_for(600)


def calls_to_read(text, parsers, entries):
    events = []
    source = EntryReader(parsers=parsers)

    def note(frame, event, _argument):
        if frame.f_globals.get("__name__") != "re2":  # It has no call for many texts.
            events.append(event)

    sys.setprofile(note)
    try:
        assert len(source.feed(text.encode(), NOW_MS) + source.finish(NOW_MS)) == entries
    finally:
        sys.setprofile(None)
    return len(events)
