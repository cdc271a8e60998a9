"""All brokers have a schema before a client can use it, and no other id escapes a mask silently."""

from random import Random

import pytest

from millstream.record import parse_header
from millstream.record.schema_ids import KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER, prefix
from millstream_protocol.errors import Reason
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.binary_records import rejection_of
from millstream_server.policies.rewriting.appends import rewrite_appends
from millstream_server.policies.rewriting.messages import PolicyRule, RewriteResult, TopicRules
from millstream_server.policies.rewriting.records import typed_parts
from millstream_server.policies.screen import PolicyScreen
from millstream_server.storage.model.appends import IncomingBatch
from tests.fakes.events import FORMATS, Events, order
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.schema_registry import Broker, code_of, record
from tests.fakes.stored_batches import stored_batch

CUSTOMERS = MaskRule("p", fields=("customer",))
AVRO = Events().orders()(order(1))
NUMBER = NOW_MS.to_bytes(8)


def rules_with(mask=CUSTOMERS, where="", **options):
    return TopicRules("t", (PolicyRule("p", where, 1.0, mask, **options),))


def batch_of(*records):
    return stored_batch([(row, NOW_MS, *parts) for row, parts in enumerate(records)])


def passes(rules, batch, registered_ids=()):
    screen = PolicyScreen(rules, registered_ids.__contains__)
    return screen.passes([IncomingBatch(batch, parse_header(batch))])


def fate(rules, key, value, headers=()):
    """Return what happens to a record alone, and among many others."""
    fates = set()
    for count in (0, 60):
        batch = batch_of(*[(None, b"text", [])] * count, (key, value, list(headers)))
        [result] = rewrite_appends(rules, [[batch]])
        assert not (result.counts and passes(rules, batch))
        assert result.rejected in ((), (count,))
        assert result.rejected or result.batches is None
        has_passed = any(each.passed_count for each in result.counts)
        fates.add("rejected" if result.rejected else "counted" if has_passed else "stored")
    [only] = fates
    return only


async def add(broker, way):
    schema = record("a")
    if way == "import":
        versions = [{"subject": "s", "version": 1, "id": 7, "schema": schema}]
        return await broker.call("ImportSchemas", versions=versions)
    if way == "chosen id":
        await broker.configure("s", mode="IMPORT")
        return await broker.register("s", schema, id=7)
    return await broker.register("s", schema)


@pytest.mark.parametrize("way", ["import", "chosen id", "registration"])
async def test_no_client_finds_a_schema_until_all_brokers_have_it(way):
    broker = Broker()
    broker.has_silent_peer = True
    for _ in range(2):
        assert await code_of(add(broker, way)) == Reason.UNAVAILABLE
        [schema_id] = broker.quorum.image.schemas.schemas
        assert await code_of(broker.call("GetSchema", id=schema_id)) == 40403
        assert await code_of(broker.look_up("s", record("a"))) == 40401
    broker.has_silent_peer = False
    await add(broker, way)
    assert (await broker.look_up("s", record("a"))).id == schema_id
    assert broker.confirmed_ids == [{schema_id}]


async def test_a_schema_that_a_subject_has_waits_for_no_broker():
    broker = Broker()
    first = await broker.register("a", record("a"))
    broker.has_silent_peer = True
    assert (await broker.register("b", record("a"))).id == first.id
    versions = [{"subject": "s", "version": 1, "id": 7, "schema": record("b")}]
    await broker.call("ImportSchemas", versions=versions, validate_only=True)
    assert list(broker.quorum.image.schemas.schemas) == [first.id]


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize(
    ("options", "expected"),
    [({}, "rejected"), ({"passes_binary": True}, "counted")],
)
def test_a_mask_of_fields_treats_an_unknown_schema_like_a_binary_match(kind, options, expected):
    write = Events().orders(kind)
    bare, guid = write.with_guid(order(1))
    for parts in [
        (None, write(order(1))),
        (write(order(1)), b"text"),
        (None, bare, [(VALUE_SCHEMA_HEADER, guid)]),
        (bare, b"text", [(KEY_SCHEMA_HEADER, guid)]),
    ]:
        assert fate(rules_with(**options), *parts) == expected


def test_an_unknown_schema_is_only_counted_where_a_rejection_may_be_wrong():
    assert fate(rules_with(reads_schemas=False), None, AVRO) == "counted"
    assert fate(rules_with(where="status=PAID"), None, AVRO) == "counted"
    assert fate(rules_with(), None, NUMBER) == "counted"


def test_the_rejection_of_an_unknown_schema_says_how_to_register_it():
    [result] = rewrite_appends(rules_with(), [[batch_of((None, AVRO, []))]])
    assert "millstream schema import" in str(rejection_of(result.counts, result.rejected))


def test_a_dropped_record_with_an_unknown_schema_is_not_rejected():
    rules = TopicRules("t", (PolicyRule("d", "", 0.0), *rules_with().rules))
    [result] = rewrite_appends(rules, [[batch_of((None, AVRO, []))]])
    assert [count.name for count in result.counts] == ["d"]


@pytest.mark.parametrize(
    "mask", [MaskRule("p", ("card-number",)), MaskRule("p", fields=("headers.authorization",))]
)
def test_other_masks_judge_an_unknown_schema_by_its_bytes(mask):
    assert fate(rules_with(mask), None, AVRO) == "stored"
    assert passes(rules_with(mask), batch_of((None, AVRO, [])))


def test_a_log_line_after_stray_zeros_names_no_schema():
    assert fate(rules_with(), None, b"\0\0\0\0002026-01-02 INFO started") == "stored"


def test_keys_that_are_numbers_or_uuids_cost_nothing(monkeypatch):
    monkeypatch.delattr(typed_parts, "records_in")  # No row may be read on its own.
    keys = [NUMBER, (2**55).to_bytes(8), b"\0" + Random(1).randbytes(15)]
    batch = batch_of(*[(key, b"text", []) for key in keys])
    assert rewrite_appends(rules_with(), [[batch]]) == [RewriteResult()]
    assert passes(rules_with(), batch)


def test_a_key_of_the_size_of_a_number_is_screened_out_once_its_schema_is_registered():
    assert not passes(rules_with(), batch_of((prefix(7) + b"\4ab", b"text", [])), {7})
