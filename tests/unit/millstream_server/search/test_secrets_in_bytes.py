"""The decoded text has a field of bytes in Base64, which must hide no secret from an audit."""

import pytest

from millstream.record.schema_ids import VALUE_SCHEMA_HEADER, prefix
from millstream_protocol.v1.schema_record_pb2 import ChangeSchemas
from millstream_server.search.gather.bytes_note import bytes_notes
from tests.fakes.all_tiers import logs_in_all_tiers
from tests.fakes.events import Events, order
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.schema_sources import field, record
from tests.fakes.sealed_search import UnsealedLog
from tests.fakes.stored_batches import stored_batch
from tests.unit.millstream_server.search.test_events_in_all_tiers import erased

CARD = b"4111111111111111"
BLOB = record("Blob", field("note", "string"), field("data", "bytes"))


def avro_strings(*items):
    return b"".join(bytes([2 * len(item)]) + item for item in items)


def with_subject(events, name, schema_id):
    subjects = [{"name": name, "versions": [{"id": schema_id}]}]
    change = ChangeSchemas(revision=events.registry.revision + 1, subjects=subjects)
    events.registry = events.registry.changed(change)
    return events.registry


@pytest.mark.parametrize("is_imported_later", [False, True])
async def test_a_search_and_an_erasure_find_secrets_in_bytes(tmp_path, is_imported_later):
    events = Events()
    start = prefix(events.add("AVRO", BLOB).id)
    protobuf = events.orders("PROTOBUF")
    contents = [(None, start + avro_strings(b"plain", b"%d" % at), []) for at in range(400)]
    card = avro_strings(b"paid", CARD)
    contents[10] = None, start + card, []
    contents[80] = start + card, b"a plain value", []
    contents[150] = None, card, [(VALUE_SCHEMA_HEADER, start)]
    # The field 15 is not in the schema.
    contents[220] = None, protobuf(order(1)) + b"\x7a\x10" + CARD, []
    contents[290] = None, start + avro_strings(CARD, b""), []
    contents[300] = None, start + avro_strings(b"password=MASKED-p", b"the next field is long"), []
    contents[310] = None, start + avro_strings(b"MASKED-p", b"password=hunter2"), []
    cards = {10, 80, 150, 220, 290}
    registry = events.registry
    if is_imported_later:
        events.registry = Events().registry
    logs = list(logs_in_all_tiers(tmp_path, contents, events))
    events.registry = registry
    for log in logs:
        log.may_need_refresh = is_imported_later
        for query, expected in {
            "secret=<card-number>": cards,
            "note=paid secret=<card-number>": {10, 150},
            "NOT secret=<card-number>": set(range(400)) - cards,
            "secret=<password>": {310},
            'secret_regex=<"hunter2">': {310},
            'secret_regex=<"^12$">': {12},
        }.items():
            case = type(log).__name__, query
            assert {hit.record.offset for hit in (await log.search(query)).hits} == expected, case
            [total] = (await log.search(query, count={})).counts
            assert total.count == len(expected), case
            assert await erased(log, query) == (expected, 0), case


@pytest.mark.parametrize(
    ("kind", "schema", "has_bytes"),
    [
        ("AVRO", BLOB, True),
        ("AVRO", "bytes", True),
        ("AVRO", record("A", field("a", ["null", "bytes"])), True),
        ("AVRO", {"type": "fixed", "name": "F", "size": 4}, True),
        ("AVRO", record("A", field("bytes", "long")), False),
        ("AVRO", {"type": "bytes", "logicalType": "decimal", "precision": 9}, False),
        ("PROTOBUF", 'syntax = "proto3"; message A { bytes data = 1; }', True),
        ("PROTOBUF", 'syntax = "proto3"; message A { map<string, bytes> data = 1; }', True),
        ("PROTOBUF", 'syntax = "proto3"; message A { int64 bytes = 1; }', False),
        ("JSON", {"properties": {"bytes": {}}}, False),
    ],
)
def test_only_words_in_a_topic_with_bytes_get_a_note(kind, schema, has_bytes):
    events = Events()
    registry = with_subject(events, "t-value", events.add(kind, schema).id)
    for query in ("hunter2", 'a=1 NOT "two words"', "word=<hunter2>"):
        assert bool(bytes_notes(query, ["t"], registry)) == has_bytes
        assert not bytes_notes(query, ["other"], registry)
    for query in ("", "a=1", "secret=<email>"):
        assert not bytes_notes(query, ["t"], registry)


async def test_a_search_for_a_word_that_only_bytes_have_names_the_query_that_finds_it():
    events = Events()
    blob = events.add("AVRO", BLOB)
    value = prefix(blob.id) + avro_strings(b"note", b"hunter2")
    log = UnsealedLog([stored_batch([(0, NOW_MS, None, value, [])])], events=events)
    log.registry = with_subject(events, "logs-value", blob.id)
    found = await log.search("hunter2")
    [note] = found.progress.notes
    assert not found.hits
    assert "does not read the fields of bytes in `logs`" in note
    [query] = (code for code in note.split("`") if "TEXT" in code)
    assert len((await log.search(query.replace("TEXT", "hunter2"))).hits) == 1
