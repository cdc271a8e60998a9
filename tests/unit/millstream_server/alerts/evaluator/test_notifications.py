"""The sample lines of a notification, for people and for programs."""

from millstream.v1.search_service_pb2 import LogLine, SearchHit
from millstream_server.alerts.decisions.state import Alert, TransitionEvent
from millstream_server.alerts.delivery.payloads.text import details
from millstream_server.alerts.evaluator.notifications import notification_of
from millstream_server.search.standing.windows.model import LineRef
from tests.fakes.alert_world import START_MS, World

FAILURE = {"exception_type": "ValueError", "exception_message": "card declined"}


def notified(**fields):
    line = LogLine(structured=True, level="ERROR", service="shop", **fields)
    hit = SearchHit(topic="logs.a", line=line)
    hit.record.timestamp_ms = START_MS
    alert = Alert(since_ms=START_MS, samples=(LineRef(START_MS, "logs.a", bytes(16), 0, 0),))
    event = TransitionEvent(
        id="1", rule=World().rule, alert=alert, status="firing", time_ms=START_MS, message="Fired"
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
