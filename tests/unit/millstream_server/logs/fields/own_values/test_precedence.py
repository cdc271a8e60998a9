"""The own values and the mentions of a field, in one line and in the table of many."""

import json
from random import Random

import numpy as np
import pytest

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.own_values.cells import cell_of, counted_cell
from millstream_server.logs.fields.own_values.line_field import LineField
from tests.fakes.odd_lines import FIELDS, Records, odd_lines

ACCESS = '::1 - - [31/Jan/2026:12:00:00 +0000] "GET {} HTTP/1.1" 502 9 "{}" "curl"'
SYSLOG = "Jan 31 12:00:00 web sshd[7]: "

# The field, the line, its headers, its own values, and its other texts that only mentions have.
CASES = [
    ("v", {"v": 1, "extra": {"v": 1.0}}, {}, ["1"], set()),
    ("v", {"v": 1.0, "extra": {"v": 1}}, {}, ["1.0"], set()),
    ("v", {"v": "2.1", "extra": {"v": "2.10"}}, {}, ["2.1", "2.10"], set()),
    ("status", {"status": 503, "message": "expected status=200"}, {}, ["503"], {"200"}),
    ("status", {"status": 503, "message": '{"status":200}'}, {}, ["503"], {"200"}),
    ("status", {"status": {"code": 503}, "message": "not status=200"}, {}, [], {"200"}),
    ("status", {"status": None, "message": "got status=200"}, {}, ["200"], {"null"}),
    ("status", "got status=200, done", {}, ["200"], {"200,"}),
    ("status", "got status=200", {"status": "503"}, ["503"], {"200"}),
    ("status", "got status=503 instead of status=200", {}, ["503"], {"200"}),
    ("n", 'sent text="n=1 n=2"', {}, ["1"], {"2"}),
    ("part", "part=logs part=tailer msg=up", {}, ["logs"], set()),
    ("part", '{"part":"logs","part":"tailer"}', {}, ["logs"], set()),
    ("part", '{"part":null,"part":"tailer"}', {}, ["tailer"], {"null"}),
    ("status", "GET /?status=1 gave status=2", {}, ["2"], {"1"}),
    ("status", ACCESS.format("/?status=200", "-"), {}, ["502"], set()),
    ("q", ACCESS.format("/?q=tea&p=2", "/?q=jam"), {}, ["tea"], {"tea&p=2", "jam", 'jam"'}),
    ("level", "GET /logs?level=debug 500", {}, [], {"debug"}),
    ("level", 'sent url="/logs?a=1&level=debug"', {}, [], {"debug"}),
    ("service", "GET /login?service=mail", {}, [], {"mail"}),
    ("host", 'GET /ping?host="db"', {}, [], {"db"}),
    ("level", "cannot set level=debug", {"level": "error"}, ["ERROR"], {"debug"}),
    ("level", f"<14>{SYSLOG}so level=error", {"level": "error"}, ["ERROR"], set()),
    ("level", "level=debug port=80", {"level": "error"}, ["DEBUG"], {"error"}),
    ("level", {"PRIORITY": "3", "MESSAGE": "cannot set level=debug"}, {}, ["ERROR"], {"debug"}),
    ("level", {"level": "AUDIT", "message": "set level=debug"}, {}, ["AUDIT"], {"debug"}),
    ("level", {"level": "AUDIT"}, {"severity": "warn"}, ["WARNING"], {"AUDIT"}),
    ("service", {"service": "shop"}, {"service": "ship"}, ["shop"], {"ship"}),
    ("service", {"service": "shop", "extra": {"service": "pay"}}, {}, ["shop"], {"pay"}),
    ("service", {"service": "shop", "message": f"{SYSLOG}service a=1"}, {}, ["shop"], set()),
    ("host", f"{SYSLOG}msg=down host=db", {}, ["web"], {"db"}),
    ("host", {"host": {"name": "web"}}, {}, ["web"], set()),
    ("pid", f"{SYSLOG}child pid=99 ended", {}, ["7"], {"99"}),
    ("time", {"ts": 1, "time": 2}, {}, ["2"], set()),
    ("trace_id", {"trace_id": "0" * 32}, {}, [], set()),
    ("user", {"user": "a", "extra": {"user": "b"}}, {"user": "c"}, ["a", "b", "c"], set()),
    ("took", '{"took":0.250}', {"took": "0.25"}, ["0.250"], set()),
    ("a.n", {"a": [{"n": 5}, {"n": 5}, {"n": 7}]}, {}, ["5", "5", "7"], set()),
    ("n", {"n": [5, 5]}, {}, ["5", "5"], set()),
    ("message", {"level": "info", "message": "ERROR: late"}, {}, ["ERROR: late"], set()),
    ("message", {"message": "ERROR: late"}, {}, ["late"], set()),
    ("message", {"message": "sent msg=hi"}, {}, ["sent msg=hi"], {"hi"}),
]


@pytest.mark.parametrize(("name", "line", "headers", "own", "mentions"), CASES)
def test_a_field_has_own_values_and_mentions(name, line, headers, own, mentions):
    text = line if isinstance(line, str) else json.dumps(line)
    records = Records([text.encode()], [[(key, each.encode()) for key, each in headers.items()]])
    [in_table] = records.parsed().column(name).values_of(np.arange(1))
    for values in (LineField(name).read(records.line(0)), in_table):
        assert values.own_texts == own
        found = set(values.texts(with_mentions=True))
        assert found.difference(values.texts(with_mentions=False)) == mentions


def check_table(records, name):
    rows = np.arange(len(records.values))
    expected = [LineField(name).read(records.line(row)) for row in rows]
    column = records.parsed().column(name)
    assert column.cells.at(rows) == list(map(cell_of, expected))
    assert column.counted_cells.at(rows) == list(map(counted_cell, expected))
    for with_mentions in (False, True):
        exists = [values.exists(with_mentions=with_mentions) for values in expected]
        assert column.exists(with_mentions=with_mentions).tolist() == exists


@pytest.mark.parametrize("seed", range(3))
def test_the_table_agrees_with_single_lines(seed):
    random = Random(seed)
    for _ in range(10):
        records = odd_lines(random, 30)
        for name in ("message", "exception", *random.sample(FIELDS, 3)):
            check_table(records, name.removeprefix("@"))


@pytest.mark.parametrize("count", [7, 8, 9, 10])
def test_lines_that_differ_only_in_their_last_mention_have_their_own_cells(count):
    texts = [
        json.dumps({"n": 1, "msg": "so " + "n=1 " * (count - 2) + f"n={last}"}) for last in "23"
    ]
    check_table(Records([text.encode() for text in texts]), "n")


def test_the_table_recognizes_a_copied_number_by_its_notation():
    values = [b'{"n":1}', b'{"n":1.0}', b'{"n":1,"extra":{"n":1.0}}']
    check_table(Records(values, [[("n", b"1.0")], [("n", b"1.0")], []]), "n")


def test_an_array_of_messages_is_found_beside_a_quoted_line():
    line = Records([json.dumps({"message": ["a"], "msg": '{"msg":"b"}'}).encode()]).line(0)
    assert "a" in LineField("message").read(line).texts(with_mentions=False)


def test_a_field_may_have_more_locations_than_an_integer_has_bits():
    names = LineField("level").names
    levels = ("trace", "debug", "info", "notice", "warn", "error", "fatal")
    records = Records([json.dumps({key: each}).encode() for key in names for each in levels])
    assert len(records.parsed().column("level").locations) > 64
    check_table(records, "level")


@pytest.mark.parametrize("seed", range(3))
def test_the_display_shows_the_own_values(seed):
    random = Random(seed)
    for _ in range(50):
        line = odd_lines(random, 1).line(0)
        shown = interpret(line)
        for name in ("service", "host", "logger", "trace_id"):
            own = LineField(name).read(line).main_text or ""
            if own.isascii() and "[" not in line.text:  # An array is shown among the other fields.
                assert getattr(shown, name) == own, line.text
