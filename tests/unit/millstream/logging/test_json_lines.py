"""Every log record becomes one line of strictly valid JSON that fits into a record."""

import datetime
import enum
import json
import logging
import os
import socket
import sys

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from millstream.logging import JsonFormatter
from millstream.logging.shortening import shorten


class Unprintable:
    def __repr__(self):
        raise RuntimeError("the session is closed")


class OnlyRepr:
    def __str__(self):
        raise RuntimeError("the session is closed")

    def __repr__(self):
        return "OnlyRepr()"


class BrokenDict(dict):
    def items(self):
        raise RuntimeError("changed during iteration")


def _parse(line):
    def reject(constant):
        raise AssertionError(f"{constant} is not JSON")

    text = line.decode() if isinstance(line, bytes) else line
    assert len(text.splitlines()) == 1
    fields = json.loads(text, parse_constant=reject)
    json.dumps(fields, ensure_ascii=False).encode()  # raises for a lone surrogate
    return fields


def _format(message="paid", *args, exc_info=None, extra=None):
    logger = logging.Logger("shop")
    record = logger.makeRecord("shop", logging.ERROR, "", 0, message, args, exc_info, extra=extra)
    record.created = 0.5
    return JsonFormatter(service="shop").format(record)


def _cycle():
    value = {"id": 1}
    value["parent"] = value
    return value


ORIGIN = {"service": "shop", "host": socket.gethostname(), "pid": os.getpid()}
HEAD = {"time": "1970-01-01T00:00:00.500Z", "level": "ERROR", "logger": "shop", **ORIGIN}


def test_an_ordinary_line_begins_with_the_layout_of_version_0_2():
    assert _format("é %d", 5, extra={"a": {1: (None, 1.5)}, "day": datetime.date(2026, 1, 2)}) == (
        '{"time": "1970-01-01T00:00:00.500Z", "level": "ERROR", "logger": "shop",'
        ' "message": "é 5", "a": {"1": [null, 1.5]}, "day": "2026-01-02", ' + json.dumps(ORIGIN)[1:]
    )


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ([float("nan"), float("inf"), -float("inf"), 2.5], ["NaN", "Infinity", "-Infinity", 2.5]),
        ({("a", 1): 1, None: 2, b"b": 3}, {"('a', 1)": 1, "null": 2, "b'b'": 3}),
        ({enum.Enum("Colour", "RED").RED: 1, "Colour.RED": 2}, {"Colour.RED": 1, "Colour.RED_": 2}),
        ({float("nan"): 1}, {"NaN": 1}),
        (_cycle(), {"id": 1, "parent": "<circular reference>"}),
        (OnlyRepr(), "OnlyRepr()"),
        ([Unprintable()], ["<unprintable Unprintable: RuntimeError>"]),
        ({Unprintable(): 1}, {"<unprintable Unprintable: RuntimeError>": 1}),
        (BrokenDict(a=1), "{'a': 1}"),
        ([10**5000], ["<unprintable int: ValueError>"]),
        ({"\udcff": "caf\udce9\\\udce9"}, {"\\udcff": "caf\\udce9\\\\udce9"}),
        ("a\nb\u2028c\x85d\x00", "a\nb\u2028c\x85d\x00"),
    ],
    ids=lambda _: "",
)
def test_an_awkward_value_does_not_affect_the_other_fields(value, expected):
    line = _parse(_format(extra={"value": value, "other": [1]}))
    assert line == {**HEAD, "message": "paid", "value": expected, "other": [1]}


def test_deep_nesting_and_densely_linked_objects_are_cut_off():
    deep = []
    for _ in range(100_000):
        deep = [deep]
    linked = [[] for _ in range(30)]
    for node in linked:
        node.extend(linked)
    line = _parse(_format(extra={"deep": deep, "linked": linked, 7: "number"}))
    assert (line["message"], line["7"]) == ("paid", "number")
    text = '{"a":' * 100_000 + "1" + "}" * 100_000
    assert _parse(_format(text))["message"] == text


def test_a_message_that_cannot_be_formatted_keeps_its_template_and_arguments():
    line = _parse(_format("%d items", "many", Unprintable()))
    assert line["message"] == "%d items"
    assert line["args"] == ["many", "<unprintable Unprintable: RuntimeError>"]
    assert line["format_error"].startswith("TypeError")
    assert "unprintable" in _parse(_format(Unprintable()))["message"]
    assert _parse(_format(exc_info=("not", "an exception")))["exception"]


def test_fields_of_the_application_never_replace_time_level_and_logger():
    body = '{"level": "DEBUG", "time": "noon", "logger": "shop", "user": 1, "load": NaN}'
    line = _parse(_format(body, extra={"time": 1.25, "user": 2}))
    displaced = {"level": "DEBUG", "time": "noon", "time_": 1.25, "user": 1}
    assert line == {**HEAD, "user": 2, "load": "NaN", "extra": displaced}
    line = _parse(_format(extra={"level": 7, "extra": "own"}))
    assert line == {**HEAD, "message": "paid", "extra": "own", "extra_": {"level": 7}}
    line = _parse(_format('{"event": "paid", "level": "error"}'))
    assert line == {**HEAD, "message": "paid", "event": "paid"}


def test_the_applications_service_host_and_pid_keep_their_names():
    own = {"service": "payments", "host": "db-1", "pid": "p-17"}
    assert _parse(_format(extra=own)) == {**HEAD, "message": "paid", **own, "extra": ORIGIN}
    assert _parse(_format(extra=ORIGIN)) == {**HEAD, "message": "paid"}
    line = _parse(_format('{"host": "first"}', extra={"host": "second"}))
    assert (line["host"], line["extra"]) == ("second", {"host": "first", "host_": ORIGIN["host"]})


def test_a_field_named_exception_is_kept_beside_the_traceback():
    error = KeyError("order")
    line = _parse(_format(exc_info=(KeyError, error, None), extra={"exception": "own"}))
    assert (line["exception"], line["extra"]) == ("KeyError: 'order'", {"exception": "own"})


def test_shortening_keeps_small_fields_and_both_ends_of_a_traceback():
    try:
        raise ValueError("begin " + "é" * 2_000_000 + " end")
    except ValueError:
        extra = {"request": {"id": 7, "body": "\x00" * 500_000}, "rows": list(range(100_000))}
        short = shorten(_format(exc_info=sys.exc_info(), extra=extra).encode(), 50_000)
    line = _parse(short)
    assert 10_000 < len(short) <= 50_000
    assert line.items() >= {**HEAD, "message": "paid"}.items()
    assert (line["request"]["id"], line["rows"][:2]) == (7, [0, 1])
    assert line["exception"].startswith("Traceback")
    for part in ("ValueError: begin é", "[...shortened...]", "é end"):
        assert part in line["exception"]


def test_shortening_a_line_with_too_many_fields_keeps_the_exception():
    extra = {f"field{number}": number for number in range(50_000)}
    text = _format(exc_info=(KeyError, KeyError("order"), None), extra=extra)
    line = _parse(shorten(text.encode(), 2_000))
    assert (line["field0"], line["exception"]) == (0, "KeyError: 'order'")
    assert line.items() >= HEAD.items()
    assert line["[...shortened...]"].endswith("more fields")


def test_plain_text_is_shortened_between_characters():
    short = shorten(("ERROR " + "€" * 10_000 + " end").encode(), 101)
    assert len(short) <= 101
    assert short.decode().startswith("ERROR €")
    assert short.decode().endswith("€ end")


_TEXTS = st.builds(lambda text, n: text * n, st.text(st.characters()), st.sampled_from([1, 300]))
_SCALARS = st.none() | st.floats() | st.integers() | st.binary() | _TEXTS
_VALUES = st.recursive(
    _SCALARS, lambda inner: st.lists(inner) | st.dictionaries(_SCALARS, inner), max_leaves=10
)


@pytest.mark.slow
@settings(deadline=None, suppress_health_check=list(HealthCheck))
@given(_TEXTS, _VALUES, st.integers(1_000, 5_000))
def test_any_record_becomes_valid_json_within_the_limit(message, value, limit):
    short = shorten(_format(message, extra={"value": value}).encode(), limit)
    assert len(short) <= limit
    assert _parse(short).items() >= HEAD.items()
