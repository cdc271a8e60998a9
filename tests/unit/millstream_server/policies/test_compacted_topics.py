"""In a compacted topic, a mask changes no key and rejects no tombstone."""

import pytest

from millstream.record.schema_ids import prefix
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.binary_records import rejection_of
from millstream_server.policies.rewriting.appends import rewrite_appends
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from tests.fakes.events import Events
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import records_in, stored_batch

EMAIL, MASKED = b"bo@shop.org", b"MASKED-p"
EMAILS = MaskRule("p", ("email",))
EVENTS = Events()
TYPED_KEY = prefix(EVENTS.add("AVRO", "string").id) + b"\x16" + EMAIL
KEYS = {"text": EMAIL, "binary": b"\1" + EMAIL, "with a schema": TYPED_KEY}


def result_of(record, mask=EMAILS, *, passes=False, is_log_topic=False):
    rule = PolicyRule("p", "", 1.0, mask, passes)
    rules = TopicRules("t", (rule,), is_log_topic=is_log_topic, is_compacted=True)
    batch = stored_batch([(row, NOW_MS, *record) for row in range(40)])
    [result] = rewrite_appends(rules, [[batch]], EVENTS.schemas())
    return result, batch


def fate(record, *arguments, **options):
    result, batch = result_of(record, *arguments, **options)
    if result.rejected:
        assert result.rejected == tuple(range(40))
        return "rejected"
    (_, _, key, value, headers), *_ = records_in(*(result.batches or [batch]))
    assert bool(result.counts) == ((key, value, list(headers)) != record)
    return key, value, list(headers)


def test_the_value_and_the_headers_are_masked():
    assert fate((b"k", EMAIL, [("to", EMAIL)])) == (b"k", MASKED, [("to", MASKED)])


@pytest.mark.parametrize("is_log_topic", [False, True])
@pytest.mark.parametrize("key", KEYS.values(), ids=KEYS)
def test_a_matching_key_rejects_a_record_but_not_a_tombstone(key, is_log_topic):
    for value in (b"text", b""):
        assert fate((key, value, []), is_log_topic=is_log_topic) == "rejected"
    assert fate((key, None, []), is_log_topic=is_log_topic) == (key, None, [])


def test_the_error_names_the_key_without_quoting_it():
    result, _ = result_of((EMAIL, b"text", []))
    message = str(rejection_of(result.counts, result.rejected))
    assert "p matches the key of a record" in message
    assert "pass-binary" not in message
    assert "shop.org" not in message


@pytest.mark.parametrize("mask", [MaskRule("p", fields=("key",)), EMAILS])
def test_passing_binary_records_does_not_pass_a_key_of_text(mask):
    assert fate((EMAIL, b"\1" + EMAIL, []), mask, passes=True) == "rejected"


def test_a_tombstone_loses_the_secrets_in_its_headers():
    sent = [("to", EMAIL), ("binary", b"\1" + EMAIL), ("other", b"\1"), ("null", None)]
    stored = [("to", MASKED), ("binary", b"*" * 12), *sent[2:]]
    assert fate((EMAIL, None, sent)) == (EMAIL, None, stored)


def test_an_unregistered_schema_of_its_key_does_not_reject_a_tombstone():
    key, pins = prefix(999) + b"\x12customer7", MaskRule("p", fields=("pin",))
    assert fate((key, b"text", []), pins) == "rejected"
    assert fate((key, None, []), pins) == (key, None, [])
