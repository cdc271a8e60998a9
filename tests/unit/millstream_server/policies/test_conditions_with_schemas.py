"""Conditions read decoded records."""

import pytest

from millstream.record import parse_header
from millstream.record.schema_ids import prefix
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.records import PlainRecord, rewritten_records
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from millstream_server.policies.screen import PolicyScreen
from millstream_server.storage.model.appends import IncomingBatch
from tests.fakes.events import FORMATS, Events, order
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.policy_workers import inline_rewriter
from tests.fakes.schema_sources import field, record
from tests.fakes.stored_batches import stored_batch

CUSTOMERS = MaskRule("p", fields=("customer",))


async def stored(events, rule, values):
    records = [PlainRecord(None, value) for value in values]
    rewriter = inline_rewriter(lambda: events.registry)
    found = await rewritten_records(rewriter, TopicRules("t", (rule,)), records)
    return [each and each.value for each in found]


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("count", [2, 60])
async def test_a_drop_reads_the_fields_of_a_record_with_a_schema(kind, count):
    events = Events()
    values = [*map(events.orders(kind), map(order, range(count))), b"status=PAID", b"other"]
    drop = PolicyRule("p", "status=PAID", 0.0)
    expected = [None if index % 2 else value for index, value in enumerate(values[:-2])]
    assert await stored(events, drop, values) == [*expected, None, b"other"]


@pytest.mark.parametrize(
    ("where", "is_masked"), [("status=PAID", True), ("NOT status=PAID", False)]
)
async def test_a_mask_tests_its_condition_on_the_decoded_record(where, is_masked):
    events = Events()
    write = events.orders()
    rule = PolicyRule("p", where, 1.0, CUSTOMERS)
    expected = order(1, customer="MASKED-p") if is_masked else order(1)
    assert await stored(events, rule, [write(order(1))]) == [write(expected)]


@pytest.mark.parametrize("copies", [1, 30])
@pytest.mark.parametrize("name", ["@key.id", "@written.id"])
async def test_a_drop_prefers_the_field_of_a_line_that_has_the_whole_prefixed_name(name, copies):
    values = [b'{"id":7}', b'{"%s":7}' % name.encode(), b'{"id":7,"%s":8}' % name.encode()]
    records = [PlainRecord(b'{"id":7}', value) for value in values] * copies
    rules = TopicRules("t", (PolicyRule("p", f"{name}=7", 0.0),))
    found = await rewritten_records(inline_rewriter(), rules, records)
    assert [each is not None for each in found] == [False, False, True] * copies


async def test_a_sample_keeps_the_events_of_a_trace_together():
    events = Events()
    write = events.add("JSON", {})
    values = [write({"trace_id": f"{n // 4 + 1:032x}", "n": n}) for n in range(120)]
    found = await stored(events, PolicyRule("p", "", 0.5), values)
    assert {found[start : start + 4].count(None) for start in range(0, 120, 4)} == {0, 4}


def test_the_screen_passes_only_records_that_name_no_schema():
    def passes(rule, key, value):
        batch = stored_batch([(0, NOW_MS, key, value, [])])
        screen = PolicyScreen(TopicRules("t", (rule,)))
        return screen.passes([IncomingBatch(batch, parse_header(batch))])

    value = Events().orders()(order(1))
    drop = PolicyRule("p", "status=PAID", 0.0)
    assert not passes(drop, None, value)
    assert not passes(drop, value, b"text")
    assert passes(drop, (7).to_bytes(8), b"text")


@pytest.mark.parametrize("kind", ["AVRO", "PROTOBUF"])
async def test_a_value_that_does_not_decode_meets_the_conditions_of_masks_but_not_of_drops(kind):
    events = Events()
    value = events.orders(kind)(order(1)) + b"\x0a"
    assert await stored(events, PolicyRule("p", "NOT status=PAID", 0.0), [value]) == [value]
    assert await stored(events, PolicyRule("p", "", 0.0), [value]) == [None]
    assert await stored(events, PolicyRule("p", " ", 0.0), [value]) == [value]
    emails = MaskRule("p", ("email",))
    assert await stored(events, PolicyRule("p", "status=PAID", 1.0, emails), [value]) == [None]


async def test_a_condition_finds_a_secret_in_a_field_of_bytes():
    events = Events()
    start = prefix(events.add("AVRO", record("A", field("photo", "bytes"))).id)
    values = [start + b"\x16bo@shop.org", start + b"\x04bo"]
    assert await stored(events, PolicyRule("p", "secret=<email>", 0.0), values) == [None, values[1]]


async def test_a_numeric_key_that_begins_like_an_imported_id_is_no_malformed_record():
    events = Events()
    events.orders(schema_id=1)
    paid = PlainRecord((20_000_000).to_bytes(8), b"status=PAID customer=Ann")
    assert paid.key.startswith(prefix(1))
    rewriter = inline_rewriter(lambda: events.registry)
    for rule, expected in (
        (
            PolicyRule("p", "", 1.0, CUSTOMERS),
            paid._replace(value=b"status=PAID customer=MASKED-p"),
        ),
        (PolicyRule("p", "status=NEW", 1.0, CUSTOMERS), paid),
        (PolicyRule("p", "status=PAID", 0.0), None),
    ):
        [found] = await rewritten_records(rewriter, TopicRules("t", (rule,)), [paid])
        assert (found and found[:2]) == (expected and expected[:2])
