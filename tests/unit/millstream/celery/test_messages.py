"""The names, routes and records of Celery's messages."""

from datetime import UTC, datetime

import pytest

from millstream.celery._bindings import LISTENERS, decode_binding, encode_binding
from millstream.celery._names import bindings_topic, queue_topic
from millstream.celery._priorities import DEFAULT_STEPS, step_of
from millstream.celery._records import Outgoing, decode, encode_envelope, seconds_until_due
from millstream.celery._routing import Binding
from millstream_metadata.topics.topic_name import check_topic_name

# A stored envelope, which later versions must keep reading.
ENVELOPE = (
    b'{"content-type":"application/json","content-encoding":"utf-8","headers":{"task":"add"},'
    b'"properties":{"priority":0,"delivery_info":{"exchange":"","routing_key":"celery"}}}'
)
# Stored bindings, with their keys and values. Later versions must also write the same keys, because
# a tombstone deletes a binding only if its key has the same bytes.
BINDINGS = [
    (Binding("post", "direct", "letter", "mail"), b'["post", "letter", "mail"]', b"direct"),
    (Binding("media", "topic", "*.big", "a/ü"), b'["media", "*.big", "a/\\u00fc"]', b"topic"),
    (Binding("everyone", "fanout", "", LISTENERS), b'["everyone", "", ""]', b"fanout"),
]


def test_every_queue_has_a_valid_topic_and_dead_letter_topic_of_its_own():
    queues = ["a", "a.failed", "failed", "a b", "a_b", "a/b", "ü", "x" * 300, "x" * 301, "."]
    queues += ["a.3", "a-priority3", "priority3.a"]
    topics = [
        queue_topic("n" * 64, queue, step) + end
        for queue in queues
        for step in DEFAULT_STEPS
        for end in ("", ".failed")
    ]
    assert len(set(topics)) == len(topics)
    for topic in topics:
        check_topic_name(topic)
    assert queue_topic("celery", "mail.high-1") == "celery.mail.high-1"
    assert queue_topic("celery", "a b") == "celery.a_b-c8687a08aa5d"
    assert queue_topic("celery", "mail", 3) == "celery-priority3.mail"


@pytest.mark.parametrize(
    ("priority", "step"),
    [(0, 0), (2, 0), (3, 3), (8, 6), (9, 9), (255, 9), (-1, 0), ("7", 6), (None, 0), ("high", 0)],
)
def test_a_priority_has_the_same_step_as_with_redis(priority, step):
    assert step_of(priority, DEFAULT_STEPS) == step


@pytest.mark.parametrize(
    ("kind", "pattern", "matching", "others"),
    [
        ("direct", "a.*", ["a.*"], ["a.b", ""]),
        ("fanout", "a", ["a", "b", ""], []),
        ("topic", "a.*", ["a.b"], ["a", "a.b.c", "b.b"]),
        ("topic", "a.#", ["a", "a.b", "a.b.c"], ["ab", "b.a"]),
        ("topic", "#.z", ["z", "a.z", "z.a.z"], ["z.a"]),
        ("topic", "#", ["", "a.b"], []),
    ],
)
def test_bindings_match_as_in_amqp(kind, pattern, matching, others):
    binding = Binding("exchange", kind, pattern, "queue")
    assert [key for key in matching + others if binding.matches("exchange", key)] == matching
    assert not binding.matches("another", matching[0])


def test_the_stored_format_of_a_task():
    message = Outgoing(b"[]", "application/json", "utf-8", {"task": "add"}, {"priority": 0})
    assert encode_envelope(message, "", "celery") == ENVELOPE
    decoded = decode(b"[]", [("millstream-attempts", b"1"), ("celery", ENVELOPE)])
    assert (decoded["body"], decoded["headers"]) == (b"[]", {"task": "add"})
    assert decoded["delivery_info"] == {"exchange": "", "routing_key": "celery"}


@pytest.mark.parametrize(("binding", "key", "value"), BINDINGS)
def test_the_stored_format_of_a_binding(binding, key, value):
    assert encode_binding(binding) == (key, value)
    assert decode_binding(key, value) == binding


def test_the_topic_of_the_stored_bindings():
    assert bindings_topic("shop") == "shop-bindings"


@pytest.mark.parametrize("envelope", [None, b"", b"\xff", b"[]", b"{}", b'{"properties": 1}'])
def test_a_record_without_a_valid_envelope_is_no_message(envelope):
    with pytest.raises(ValueError, match="not a Celery message"):
        decode(b"", [("celery", envelope)])


@pytest.mark.parametrize(
    ("eta", "seconds"),
    [
        ("2030-01-01T00:00:10+00:00", 10),
        ("2030-01-01T02:00:10+02:00", 10),
        ("2030-01-01T00:00:10", 10),
        ("2029-12-31T00:00:00+00:00", None),
        ("soon", None),
        (None, None),
    ],
)
def test_a_task_waits_until_its_eta(eta, seconds):
    now = datetime(2030, 1, 1, tzinfo=UTC)
    assert seconds_until_due({"task": "add", "eta": eta}, now) == seconds
