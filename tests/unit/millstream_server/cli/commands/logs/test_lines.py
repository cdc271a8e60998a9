"""How hits are shown as text and as JSON lines."""

import json
import re
import unicodedata

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from millstream import SearchHit
from millstream_server.cli.commands.logs.context import interpreted, windows_around
from millstream_server.cli.commands.logs.rendering.json_lines import hit_object, json_lines
from millstream_server.cli.commands.logs.rendering.lines import LineLayout
from millstream_server.cli.commands.logs.rendering.notes import syntax_error
from millstream_server.cli.commands.logs.rendering.terminal_text import MATCH, painted, width_of
from millstream_server.logs.fields.loki.streams import PushedStream

NOON_MS = 1_769_857_200_000  # 2026-01-31 12:00 CET
HOUR_MS = 3_600_000
CONTROLS = "\x1b[2J\x1b]0;title\x07\x9b1m\r\x08\x7f\u202e\u2066\u2028"


def hit(value, *matches, at=NOON_MS, topic="logs", offset=0, key=None, headers=()):
    data = json.dumps(value).encode() if isinstance(value, dict) else value
    return interpreted(SearchHit(topic, 0, offset, at, key, data, headers, 0, matches))


def shown(*hits, width=120, wide=False):
    return [painted(row, False) for row in LineLayout(wide=wide).rows(hits, width)]


def marked(one):
    rows = LineLayout(wide=False).rows([one], 120)
    return [span.text for row in rows for span in row if span.style == MATCH]


def has_controls(text):
    categories = ("Cc", "Cs", "Zl", "Zp")
    return any(
        unicodedata.category(one) in categories or one in "\u202a\u202e\u2066\u2069\u200f"
        for one in text
    )


def test_lines_of_all_senders_share_the_same_columns():
    assert shown(
        hit({"level": "INFO", "service": "shop", "message": "paid", "user": {"name": "a b"}}),
        hit({"level": "warning", "event": "slow", "ms": 12}, at=NOON_MS + 5),
        hit(
            {
                "level": "ERROR",
                "message": "failed",
                "attributes": {"try": 2},
                "severity_number": 17,
            },
            headers=(("service.name", b"payments"), ("telemetry.sdk.name", b"opentelemetry")),
        ),
        hit(b"plain text"),
    )[1:] == [
        '12:00:00.000 INFO  shop     paid  user.name="a b"',
        "12:00:00.005 WARN  logs     slow  ms=12",
        "12:00:00.000 ERROR payments failed  try=2",
        "12:00:00.000       logs     plain text",
    ]


def test_the_bookkeeping_of_opentelemetry_is_shown_only_if_it_matches_or_in_the_wide_form():
    fields = {"message": "paid", "parent_span_id": "a1", "scope_attributes": {"lib": "web"}}
    start = {"time": "2026-01-31T11:00:00.000000000Z", "duration_ms": 5, "span_kind": "server"}
    assert shown(hit(fields))[1].endswith("paid  parent_span_id=a1")
    assert shown(hit(start | fields))[1].endswith("paid  duration_ms=5 span_kind=server")
    assert shown(hit(start | fields, "a1"))[1].endswith("parent_span_id=a1")
    assert "scope_attributes.lib=web" in "".join(shown(hit(start | fields), wide=True))


def test_a_pushed_line_is_shown_without_the_reserved_header():
    text = "".join(shown(hit(b"paid", headers=PushedStream({"app": "shop"}).headers(5)), wide=True))
    assert "app=shop" in text
    assert "__stream__" not in text


def test_a_heading_shows_each_change_of_the_date_or_the_time_zone():
    spring_ms = 1_774_746_000_000  # the clocks go forward
    times = (NOON_MS, NOON_MS + HOUR_MS, NOON_MS + 12 * HOUR_MS, spring_ms - 1, spring_ms, 1 << 62)
    rows = shown(*(hit(b"x", at=at) for at in times))
    assert [row.strip("─ ") for row in rows if row.startswith("─")] == [
        "Sat 2026-01-31 CET",
        "Sun 2026-02-01 CET",
        "Sun 2026-03-29 CET",
        "Sun 2026-03-29 CEST",
        "invalid time",
    ]


def test_tracebacks_and_messages_are_shown_on_real_lines():
    one = hit({"message": "a\nb", "exception": "Traceback:\r\n\tFile x\nKeyError\n"})
    assert shown(one)[1:] == [
        "12:00:00.000 logs a",
        "  │ b",
        "  │ Traceback:",
        "  │     File x",
        "  │ KeyError",
    ]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (None, "(null)"),
        (b"", "(empty)"),
        (b"caf\xe9 au lait", r"caf\xe9 au lait"),
        (b"\x00\xff\x01", r"(binary, 3 bytes) \x00\xff\x01"),
        (b'{"message": "cut', '{"message": "cut'),
        ("\x1b[31mred\u202e\x9b".encode(), r"red\u202e\u009b"),
    ],
)
def test_a_value_that_is_not_json_is_shown_as_text(value, text):
    assert shown(hit(value))[1] == f"12:00:00.000 logs {text}"


@pytest.mark.parametrize("wide", [False, True])
def test_no_part_of_a_record_can_control_the_terminal(wide):
    names = ("level", "service", "message", "exception", "host", "logger", CONTROLS)
    one = hit(
        dict.fromkeys(names, f"{CONTROLS}\n\ud800") | {"list": [CONTROLS]},
        CONTROLS,
        topic=CONTROLS,
        key=CONTROLS.encode(),
        headers=((CONTROLS, CONTROLS.encode()),),
    )
    groups = LineLayout(wide=wide).group_rows([[(one, True), (one, False)]], 80)
    for row in [*shown(one, wide=wide), *(painted(row, False) for row in groups)]:
        assert not has_controls(row), row


TEXT = st.lists(st.sampled_from(CONTROLS + ' \n\t"\\{aİ注'), max_size=20).map("".join)
JSON_VALUES = st.recursive(
    st.none() | st.integers() | TEXT,
    lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner),
    max_leaves=5,
)
NAMES = st.sampled_from(("message", "level", "service", "exception", "attributes", "time", "x"))


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.binary() | st.dictionaries(NAMES, JSON_VALUES), TEXT.filter(bool), st.integers(1, 99))
def test_any_record_becomes_safe_text_and_one_line_of_json(value, match, width):
    one = hit(value, match)
    assert not any(map(has_controls, shown(one, width=width)))
    line = json_lines([hit_object(one)]).decode()
    assert not has_controls(line.removesuffix("\n"))
    if isinstance(value, dict):
        assert json.loads(line)["value"] == value


@pytest.mark.parametrize("width", [40, 60, 100])
def test_rows_are_wrapped_at_spaces_and_lose_nothing(width):
    message = " ".join(["注文", "failed"] * 20)
    line = {"level": "INFO", "message": message, "note": "a b", "exception": message}
    rows = shown(hit(line), width=width)
    assert max(map(width_of, rows)) <= width
    assert " ".join(" ".join(rows).replace("│", "").split()).endswith(
        f'{message} note="a b" {message}'
    )


def test_long_values_are_shortened_except_for_their_matches():
    fields = {f"f{number}": number for number in range(50)}
    lines = [f"frame {number}" for number in range(200)]
    line = {"body": f"{'x' * 5000}needle{'y' * 5000}", **fields, "exception": "\n".join(lines)}
    one = hit(line, "needle", "frame 100", "48")
    text = "\n".join(shown(one))
    assert len(text) < 2000
    assert re.search(r"x…\[\+4,840\]x+needley+…\[\+4,960\]", text)
    assert "f48=48" in text
    assert "…[+20 fields]" in text
    assert "frame 19\n  │ …[+80 lines]\n  │ frame 100\n" in text
    assert "…" not in "".join(shown(one, wide=True))


def test_the_value_of_a_condition_is_not_marked_inside_other_values():
    line = {"message": "got 500 after 1500 ms", "status": 500, "size": 25001}
    assert marked(hit(line, "500")) == ["500", "500"]
    assert marked(hit({"message": "Timeout", "error": "ReadTimeout"}, "timeout")) == ["Timeout"] * 2


def test_a_key_or_a_header_is_shown_only_if_it_matches_or_in_the_wide_form():
    record = {"key": b"k1", "headers": (("zone", b"north"),), "offset": 7}
    assert shown(hit(b"x", **record))[1].endswith(" x")
    assert shown(hit(b"x", "north", **record))[1].endswith(" x  zone=north")
    assert shown(hit(b"x", **record), wide=True)[1].endswith("key=k1 zone=north @record=logs:0@7")


def test_json_lines_keep_objects_and_fall_back_to_text_or_base64():
    values = (b'{\n"n": 1.50}\n', b'{"n": nan}', b"[1]", b'{"a":"\xff"}', None)
    lines = json_lines(hit_object(hit(value)) for value in values).splitlines()
    assert b"1.50" in lines[0]
    objects = [json.loads(line) for line in lines]
    assert [one.get("value") for one in objects] == [{"n": 1.5}, '{"n": nan}', "[1]", None, None]
    assert "valueBase64" in objects[3]


def test_json_lines_turn_the_objects_that_a_search_accepts_into_standard_json():
    value = b'{"a":NaN,"b":[-Infinity,],"c":"caf\\udce9\tNaN,}","d":%d}' % 10**30
    written = json.loads(json_lines([hit_object(hit(value))]))["value"]
    assert written == {"a": "NaN", "b": ["-Infinity"], "c": "caf?\tNaN,}", "d": 10**30}
    flawed = '{"a":\xa0"5\xa0kg"},'.encode()
    assert json.loads(json_lines([hit_object(hit(flawed))]))["value"] == {"a": "5\xa0kg"}


def test_context_windows_merge_when_they_touch_and_keep_the_order_of_the_hits():
    places = [("b", 1), ("a", 20), ("a", 9), ("a", 15), ("b", 2)]
    windows = windows_around([hit(b"", topic=name, offset=at) for name, at in places], 2)
    assert [(one.partition.topic, one.start, one.end, len(one.hits)) for one in windows] == [
        ("b", 0, 5, 2),
        ("a", 13, 23, 2),
        ("a", 7, 12, 1),
    ]


@pytest.mark.parametrize("query", ["a (b", "注文\t\x1b (b", f"{'a ' * 90}({' b' * 90}"])
def test_the_caret_of_a_syntax_error_is_under_the_position(query):
    text = syntax_error("query: column 3: not closed", query, query.index("("), 40)
    problem, shown_query, caret = text.split("\n")
    assert problem == "query: not closed"
    assert width_of(shown_query) < 40
    assert width_of(shown_query.partition("(")[0]) == caret.index("^")


def test_an_access_line_takes_one_row_unless_its_user_agent_is_wanted():
    agent = b"Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/120.0"
    line = b'10.0.0.1 - - [31/Jan/2026:12:00:00 +0100] "GET / HTTP/1.1" 502 7 "-" "%s"' % agent
    assert shown(hit(line))[1:] == [
        "12:00:00.000 ERROR logs GET / HTTP/1.1  status=502 client=10.0.0.1 bytes=7"
    ]
    assert marked(hit(line, "Chrome")) == ["Chrome"]
    assert "Chrome" in "".join(shown(hit(line), wide=True))


def test_a_custom_level_has_the_color_of_its_severity_number():
    _, row = LineLayout(wide=False).rows([hit({"level": "SECURITY", "severity_number": 19})], 120)
    assert "\x1b[1;31mSECURITY" in painted(row, True)


def test_the_wide_form_shows_a_header_once_and_marks_one_that_the_line_overrides():
    line = hit({"service": "db", "message": "hi"}, headers=(("host", b"vm"), ("service", b"all")))
    assert shown(line, wide=True)[1].endswith("hi  host=vm headers.service=all @record=logs:0@0")


def test_only_the_tabs_that_indent_a_further_line_become_spaces():
    assert shown(hit(b"first\n\tat\tmain"))[-1].endswith(r"│     at\tmain")


def test_the_first_row_names_the_exception_and_the_cause_of_a_long_traceback():
    frames = "Traceback (most recent call last):\n" + '  File "a.py", line 1, in f\n' * 40
    link = "The above exception was the direct cause of the following exception:"
    traceback = f"{frames}KeyError: 'CHF'\n\n{link}\n\n{frames}ValueError: no price"
    row = shown(hit({"message": "Exception in ASGI application\n", "exception": traceback}))[1]
    assert row.endswith("ASGI application ValueError: no price caused by KeyError: 'CHF'")


@pytest.mark.parametrize(
    ("fields", "is_shown"),
    [
        ({"duration_ms": 1.5, "span_kind": "producer", "level": "INFO"}, True),
        ({"level": "FATAL"}, True),
        ({"level": "INFO"}, False),
    ],
)
def test_a_narrow_terminal_shows_the_whole_trace_id_of_a_span_and_of_an_error(fields, is_shown):
    trace_id = "4bf92f3577b34da6a3ce929d0e0e4736"
    line = {"time": "2026-01-31T11:00:00.000000000Z", **fields, "trace_id": trace_id}
    rows = shown(hit({**line, "service": "newsletter", "message": "send emails to all"}), width=80)
    assert any(f"trace_id={trace_id}" in row for row in rows) == is_shown
    assert max(map(len, rows)) <= 80
