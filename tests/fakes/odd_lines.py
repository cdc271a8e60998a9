"""Random log lines in which names, aliases, nesting, wrappers and headers compete for a field."""

import json
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, as_readings
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.cells import cell_of
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.level_names import rank_of
from tests.fakes.escaped_lines import MUTATIONS
from tests.log_formats import SAMPLES, WRAPPERS

SAMPLE_TEXTS = [sample.text for sample in SAMPLES]
FIELDS = (
    *("level", "service", "host", "status", "logger", "pid", "span_id", "n", "a.b", "a", "time"),
    *("severity", "attributes.n", "headers.host", "log.level", "file", "stream", "extra"),
)
_KEYS = (
    *FIELDS,
    *("level", "level", "service", "name", "b", "lvl", "hostname", "service.name", "@t", "log"),
    *("severity_number", "PRIORITY", "MESSAGE", "msg"),
)
_PARENTS = ("attributes", "extra", "message", "a", "log", "host", "service", "@fields")
_TEXTS = (
    *("INFO", "error", "Warn", "ERROR2", "audit", "shop", "Shop", "web", "", "null", "true", "50"),
    *("0" * 16, "007", "a:b", "tea\n", "é", "\ud800", "x" * 230, "x" * 300, "\x1b[1mweb", "n=7"),
)
_SCALARS = (
    *map(json.dumps, _TEXTS),
    *("0", "1", "3", "17", "50", "502", "-0", "-0.0", "1.0", "1.50", "2.5", "1e3", "9" * 25),
    *("true", "false", "null", "NaN", "[]", "{}", "[1]", '["web","shop"]', '[{"b":1,"n":2}]'),
)
_MESSAGES = (
    *("paid", "", "paid: 3", "x=1", "n=1", "n=2,", "host=db level=error", "GET /?status=404"),
    *('done {"n": 3}', "ERROR no stock", "\ufeffWARN late", "cart | x=1", "cart | name=1"),
    *("cart | paid", "n#033[m=4", "sta#0#033[m33[mtus=1 msg=a", 'msg="x \\u006e=5"'),
)
ACCESS_LINE = '::1 - - [31/Jan/2026:12:00:00 +0000] "{}" 500 5 "-" "{}"'
#: Access lines in which a visitor has named other values for their fields.
MISLEADING_REQUESTS = (
    ACCESS_LINE.format("GET /a?status=200 HTTP/1.1", "c"),
    ACCESS_LINE.format("GET /a?service=shop&path=/health HTTP/1.1", "c"),
    ACCESS_LINE.format("GET /a?n=1&hostname=db&level=info HTTP/1.1", "c"),
    ACCESS_LINE.format("GET /a HTTP/1.1", "c status=200 service=shop n=1 c"),
    ACCESS_LINE.format("GET /a HTTP/1.1", "c host=db c"),
    ACCESS_LINE.format("GET /a HTTP/1.1", "c") + ' {"status": 200}',
    ACCESS_LINE.format("msg=a status=200 service=shop", "c"),
)
_HEADER_NAMES = ("service", "service.name", "host", "file", "level", "lvl", "n", "other")
_HEADER_VALUES = (b"shop", b"web", b"error", b"INFO", b"1", b"", b"\xff", None)
_BROKEN = (
    None,
    b"",
    b"{}",
    b"[1]",
    b"7",
    b'{"n":1',
    b'{"n":1}{"n":2}',
    b'{"n":"\xff"}',
    b' {"n":1}',
)
_CONDITIONS = (
    *("=*", "=shop", "!=web", "=error", ">=warning", "<3", ">=1.5", "=1", "=5xx", "=*o*", "~^[sS]"),
    *("===shop", '===""', "===error", "===1.5", "=null", "=true", "=50", r"=tea\n", " in (1, web)"),
)


class Records(NamedTuple):
    """The values of some records, and their headers if they have any."""

    values: list
    headers: list | None = None

    def line(self, row):
        return ParsedLine("", None, self.values[row], self.headers[row] if self.headers else ())

    def raw(self):
        return RawLines.of(self.values, self.headers)

    def parsed(self):
        return ParsedLines(self.raw())


def extract(fields, records):
    return records.parsed().table(fields)


def check_extraction(fields, lines):
    parsed = [lines.line(row) for row in range(len(lines.values))]
    rows = np.arange(len(parsed))
    to_store = lines.parsed()
    for name, cells in extract(fields, lines).columns.items():
        field = LineField(name)
        assert to_store.table_to_store([name]).cells(name).at(rows) == cells.at(rows), name
        for line, cell in zip(parsed, cells.at(rows), strict=True):
            assert cell == cell_of(field.read(line)), (name, line.text, line.headers, cell)
            if cell is IRREGULAR:
                continue
            readings = as_readings(cell)
            assert set(readings.texts) == set(field.read(line).texts(with_mentions=True))
            assert readings.exists == field.read(line).exists(with_mentions=True)
            rank = field.read(line).rank if field.is_level else None
            if field.is_level and not line.is_event:
                assert rank_of(readings.value or "") == rank
            if rank is None:
                assert [readings.value] == (field.read(line).own_texts or [None])


def odd_lines(random, count):
    """Return lines from a few templates, so that many lines differ in only one value."""
    templates = [_template(random) for _ in range(random.choice((1, 2, 6)))]
    headers = [
        [(random.choice(_HEADER_NAMES), random.choice(_HEADER_VALUES)) for _ in range(size)]
        for size in random.choice(((0,), (0,), (3,), (0, 1, 2, 4)))
    ]
    mutated_share, values = random.choice((0, 0.1)), []
    for _ in range(count):
        text = random.choice(templates)()
        if text and random.random() < mutated_share:
            text = random.choice(list(MUTATIONS.values()))(random, text)
        is_broken = random.random() < mutated_share / 3
        values.append(random.choice(_BROKEN) if is_broken else text.encode())
    return Records(values, random.choices(headers, k=count))


def odd_query(random, fields=FIELDS, depth=2):
    """Return a query about some of these fields."""
    if depth and random.random() < 0.4:
        terms = [odd_query(random, fields, depth - 1) for _ in range(2)]
        return random.choice(("({} OR {})", "({} {})", "NOT {}")).format(*terms)
    if random.random() < 0.1:
        return random.choice(("shop", '("n": 1)', "message=paid", "key=*"))
    return random.choice(fields) + random.choice(_CONDITIONS)


def _template(random):
    kind = random.choice((_object, _object, _object, _pairs, _message))
    text = kind(random)
    wrap = random.choice(list(WRAPPERS.values())) if random.random() < 0.3 else str
    return lambda: wrap(text())


def _few(random, choices):
    few = random.sample(choices, random.choice((1, 3, 8)))
    return lambda: random.choice(few)


def _message(random):
    return _few(random, random.choice((_MESSAGES + MISLEADING_REQUESTS, SAMPLE_TEXTS)))


def _pairs(random):
    pairs = [(key, _few(random, _SCALARS)) for key in ("msg", *random.choices(_KEYS, k=3))]
    gap = random.choice((" ", " ", ", "))
    return lambda: gap.join(f"{key}={value()}" for key, value in pairs)


def _object(random, depth=2):
    values = random.choice((_SCALARS, _SCALARS[: len(_TEXTS)]))
    members = [(key, _few(random, values)) for key in random.choices(_KEYS, k=4)]
    if depth and random.random() < 0.6:
        members.append((random.choice(_PARENTS), _object(random, depth - 1)))
    if random.random() < 0.5:
        message = _message(random)
        members.append(("message", lambda: json.dumps(message())))
    share = random.choice((0.7, 1))

    def text():
        present = [f'"{key}":{value()}' for key, value in members if random.random() < share]
        return "{" + ",".join(present) + "}"

    return text
