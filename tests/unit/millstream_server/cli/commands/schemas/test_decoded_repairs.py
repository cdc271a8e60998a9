"""The commands that skip, resend and list failed records show them decoded."""

import json
from base64 import b64decode

import pytest

from millstream import NewTopic, Producer, Schema
from millstream.record.schema_ids import VALUE_SCHEMA_HEADER, prefix
from millstream_server.cli.admin.schema_sources import load_source
from millstream_server.cluster.groups import skip_previews
from millstream_server.schemas.encoding import encoder_for
from tests.fakes.schema_sources import field, record
from tests.queue_worker import fail_jobs
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow

SCHEMA = record("Order", field("id", "int"), field("note", "string"))
LARGE = '{"id":1,"note":"%s"}' % ("é" * 1000)
BY_HEADER = '{"id":2,"note":"tea"}'
UNKNOWN = prefix(99) + b"\x06tea\x88\x0e\xff\xfe"
UNREADABLE = "(unreadable: the schema 99 is not registered)"
SKIP = "group skip billing -t orders:0 --offset 3"


@pytest.fixture(scope="module")
def values(address, admin):
    def encoder(subject, schema):
        schema_id = admin.register_schema(subject, Schema(json.dumps(schema), "AVRO")).version.id
        return schema_id, encoder_for(schema_id, "AVRO", load_source(admin, schema_id))

    _, key = encoder("orders-key", "string")
    schema_id, value = encoder("orders-value", SCHEMA)
    guid = bytes.fromhex(admin.describe_schema(schema_id).guid.replace("-", ""))
    records = [
        (value(LARGE), key('"o-1"'), None),
        (
            value(BY_HEADER).removeprefix(prefix(schema_id)),
            None,
            {VALUE_SCHEMA_HEADER: b"\1" + guid},
        ),
        (UNKNOWN, None, None),
        (b"plain", None, None),
    ]
    admin.create_topics([NewTopic("orders", 1)])
    with Producer(bootstrap_servers=address) as producer:
        for content in records:
            producer.send("orders", *content)
    return [content[0] for content in records]


@pytest.fixture(autouse=True)
def patient_previews(monkeypatch):
    monkeypatch.setattr(skip_previews, "_DECODING_S", LIMIT_S)


def assert_decoded(table):
    large, by_header, unknown, plain = table.splitlines()[1:]
    assert "o-1" in large.split()
    assert LARGE[:59] + "…" in large
    assert BY_HEADER in by_header
    assert UNREADABLE in unknown
    assert "plain" in plain.split()


def test_a_skip_lists_large_values_and_those_with_a_schema_header_decoded(values, run):
    assert_decoded(run(f"{SKIP} --timeout {LIMIT_S}s").out)


def test_the_json_of_a_skip_adds_the_decoded_text_to_the_bytes(values, run):
    preview = json.loads(run(f"{SKIP} --timeout {LIMIT_S}s --format json").out)
    records = [*preview["earlierRecords"], preview["record"]]
    assert [b64decode(each["value"]) for each in records] == [value[:256] for value in values]
    assert records[0]["decodedValue"]["text"] == LARGE[:256]
    assert preview["record"]["decodedValue"] is None


def test_resend_shows_the_copy_decoded(values, run):
    lines = [line.split() for line in run("record resend orders:0@0").out.splitlines()]
    assert ["key", "o-1"] in lines
    assert [LARGE] in lines
    assert BY_HEADER in run("record resend orders:0@1").out


def test_resend_says_that_a_new_value_does_not_fit_the_schema_in_the_header(values, run):
    assert "the value cannot be decoded" in run("record resend orders:0@1 --value text").out


def test_the_table_of_dead_letters_is_decoded_and_their_json_is_not(address, values, run):
    fail_jobs({"bootstrap_servers": address}, "packing", "orders", len(values))
    assert_decoded(run("queue dead-letters packing --format wide").out)
    letters = json.loads(run("queue dead-letters packing --format json").out)
    assert [each["value"] for each in letters] == [
        value.decode(errors="backslashreplace") for value in values
    ]
