"""The sample lines of a notification, for people and for programs."""

import json

import pytest

from millstream.v1.search_service_pb2 import LogLine, SearchHit
from millstream_server.alerts.decisions.state import Alert, TransitionEvent
from millstream_server.alerts.delivery.payloads import slack, webhook
from millstream_server.alerts.delivery.payloads.markdown import headline_with_code
from millstream_server.alerts.delivery.payloads.text import details, headline
from millstream_server.alerts.evaluator.notifications import notification_of
from millstream_server.search.standing.windows.model import LineRef
from tests.fakes.alert_world import START_MS, World
from tests.fakes.notifications import notification

FAILURE = {"exception_type": "ValueError", "exception_message": "card declined"}
SPAN = '{"time": "2026-01-31T12:00:00.000000000Z", "duration_ms": 12.5, "span_kind": "server"}'


def notified(stored="", kind="threshold", **fields):
    line = LogLine(structured=True, level="ERROR", service="shop", **fields)
    hit = SearchHit(topic="logs.a", line=line)
    hit.record.value_text = stored
    hit.record.timestamp_ms = START_MS
    alert = Alert(since_ms=START_MS, samples=(LineRef(START_MS, "logs.a", bytes(16), 0, 0),))
    event = TransitionEvent(
        id="1",
        rule=World(kind).rule,
        alert=alert,
        status="firing",
        time_ms=START_MS,
        message="Fired",
    )
    return notification_of(event, [hit], {}, "c1", "https://console.invalid")


def test_each_part_of_a_structured_line_has_its_own_label_except_for_programs():
    sent = notified(message="request failed", other_json='{"order":7}', **FAILURE)
    assert details(sent)[-1].splitlines() == [
        "Sample (ERROR, shop): request failed",
        "  Exception (ValueError): card declined",
        '  Fields: {"order":7}',
    ]
    assert sent.samples[0].text == 'ERROR shop request failed ValueError: card declined {"order":7}'


def test_long_parts_are_marked_as_shortened_and_keep_their_labels():
    sent = notified(message="a" * 9000 + "END", other_json=f'{{"b":"{"c" * 9000}"}}', **FAILURE)
    message, exception, fields = details(sent)[-1].splitlines()
    assert (message.count("…"), fields.count("…")) == (1, 1)
    assert message.endswith("END")
    assert exception == "  Exception (ValueError): card declined"


def test_an_exception_that_is_a_part_of_the_message_is_shown_once():
    sent = notified(message="Traceback\nValueError: card declined", **FAILURE)
    assert details(sent)[-1].count("card declined") == 1


def test_a_headline_names_the_exception_of_the_lines_that_fired_the_rule():
    assert headline(notified(message="failed", **FAILURE)) == "Firing: r (ValueError)"
    assert headline(notified(kind="silence", message="failed", **FAILURE)) == "Firing: r"


@pytest.mark.parametrize(
    ("fields", "subject"),
    [
        ({"pattern": "KeyError @ checkout (shop.py)"}, "KeyError at checkout (shop.py)"),
        ({"pattern": "GET /cart"}, "GET /cart: KeyError"),
        ({"group": {"service": "shop"}}, "shop: KeyError"),
        ({"group": {"user": "@all"}}, "KeyError"),
    ],
)
def test_the_headline_of_a_chat_message_names_the_exception_once(fields, subject):
    body = slack.body(notification(exception="KeyError", **fields))
    assert json.loads(body)["text"] == f"Firing: errors (`{subject}`)"


def test_a_headline_that_cannot_have_the_frame_still_names_the_exception():
    sent = notification(exception="KeyError", pattern="KeyError @ <module> (shop.py)")
    assert headline_with_code(sent, forbidden="<") == "Firing: errors (`KeyError`)"


@pytest.mark.parametrize(
    ("stored", "other_json", "shown"),
    [
        ("", '{"severity_number":17,"attributes":{"telemetry.sdk.name":"otel"}}', ""),
        ("", '{"attributes":{"price":2.10},"trace_flags":1}', '{"attributes":{"price":2.10}}'),
        ("", '{"events":3,"extra":"text"}', '{"events":3,"extra":"text"}'),
        (SPAN, '{"status":500,"parent_span_id":"a1","events":[{}]}', '{"status":500}'),
        (SPAN, '{"attributes":{"links":2},"links":[]}', '{"attributes":{"links":2}}'),
    ],
)
def test_only_a_message_for_people_omits_the_bookkeeping_fields(stored, other_json, shown):
    sent = notified(stored, message="failed", other_json=other_json)
    assert details(sent)[-1].partition("Fields: ")[2] == shown
    [sample] = json.loads(webhook.body(sent))["samples"]
    assert sample["line"] == f"ERROR shop failed {other_json}"


def test_a_sample_may_have_deeply_nested_attributes():
    other_json = '{"extra":' * 1200 + "1" + "}" * 1200
    [sample] = notified(message="failed", other_json=other_json).samples
    assert sample.parts.fields.startswith('{"extra":{"extra":')


def test_a_silent_group_comes_with_the_command_that_forgets_it():
    sent = notification("quiet", kind="silence", group={"service": "$(shop)"})
    assert details(sent)[-1].endswith(": millstream alert forget quiet service=VALUE")


@pytest.mark.parametrize("count", [0, 2])
def test_a_group_with_a_sum_of_zero_comes_with_that_command_only_without_lines(count):
    sent = notification("low", kind="below", group={"shop": "a"}, count=count, value=0)
    assert ("alert forget low shop=VALUE" in details(sent)[-1]) == (count == 0)


@pytest.mark.parametrize(
    ("kind", "trace_ids", "offsets"),
    [
        ("new_pattern", ["a1" * 8, "0" * 16 + "A1" * 8, "b2" * 16], [0, 2]),
        ("new_pattern", ["a1" * 16, "a1" * 16], [0, 1]),
        ("new_pattern", ["", "", "0" * 32, "0" * 32], [0, 1, 2, 3]),
        ("threshold", ["a1" * 16, "a1" * 16, "b2" * 16], [0, 1, 2]),
    ],
)
def test_the_samples_of_a_new_pattern_are_different_requests(kind, trace_ids, offsets):
    hits = [SearchHit(topic="logs.a", line=LogLine(trace_id=each)) for each in trace_ids]
    for offset, hit in enumerate(hits):
        hit.record.offset = offset
    lines = tuple(LineRef(0, "logs.a", bytes(16), 0, offset) for offset in range(len(hits)))
    alert = Alert(since_ms=0, labels=("id",) if kind == "new_pattern" else (), samples=lines)
    event = TransitionEvent(
        id="1", rule=World(kind).rule, alert=alert, status="firing", time_ms=0, message="Fired"
    )
    sent = notification_of(event, hits, {}, "c1", "")
    assert [sample.offset for sample in sent.samples] == offsets
