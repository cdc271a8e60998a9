"""The stored bytes of ``__share_group_state``. A change here makes existing queues unreadable."""

import pytest
from google.protobuf.message import Message

from millstream_protocol.v1 import queue_record_pb2 as pb
from millstream_server.queues.state.group import ShareGroup
from millstream_server.queues.state.records import QUEUE_CODEC, QueueRecord
from millstream_server.queues.state.settings import QueueConfig

TOPIC = bytes(range(16))
DUE_MS = 1_800_000_000_000


def part(kind, slot=0):
    return pb.QueueRecordKey(group_id="g", kind=kind, topic_id=TOPIC, partition=2, slot=slot)


# A key, its value, and the golden bytes of both.
GOLDEN = [
    (
        pb.QueueRecordKey(group_id="g", kind=pb.QUEUE_RECORD_KIND_GROUP),
        pb.ShareGroupValue(
            settings={"share.delivery.count.limit": "7"},
            topics=[pb.SharedTopic(topic_id=TOPIC, partition_count=3)],
            dead_letter_topics={"jobs": "failed"},
            dead_letter_backlogs={
                "failed": pb.DeadLetterBacklogValue(
                    waiting=4, topic_id=bytes(16), next_offsets={1: 6}
                )
            },
            epoch=9,
            was_joined=True,
        ),
        "0a01671001",
        "0a1f0a1a73686172652e64656c69766572792e636f756e742e6c696d697412013712140a1000010203040506"
        "0708090a0b0c0d0e0f10031a0e0a046a6f627312066661696c656422240a066661696c6564121a0804121000"
        "0000000000000000000000000000001a040801100628093001",
    ),
    (
        pb.QueueRecordKey(group_id="g", kind=pb.QUEUE_RECORD_KIND_MEMBER, member_id="m"),
        pb.ShareMemberValue(
            client_id="mailer", client_host="host", topics=["jobs"], epoch=8, rack="east"
        ),
        "0a016710021a016d",
        "0a066d61696c65721204686f73741a046a6f627320082a0465617374",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_POSITION),
        pb.SharePositionValue(
            next_offset=500,
            last_epoch=0,
            accepted=480,
            dead_letters=4,
            discarded=3,
            expired=2,
            expired_timestamp_ms=DUE_MS,
            withheld_offset=5,
        ),
        "0a016710032210000102030405060708090a0b0c0d0e0f2802",
        "08f403100018e0032004280330023880a0f1c2b1344005",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_READY),
        pb.ReadyRecordsValue(offsets=[10, 11], delivery_counts=[1, 2], suspects=[11]),
        "0a016710042210000102030405060708090a0b0c0d0e0f2802",
        "0a020a0b120201021a010b",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_LOCK, 1),
        pb.LockValue(
            member_id="m", lock_id=5, duration_ms=30_000, offsets=[20], delivery_counts=[3]
        ),
        "0a016710052210000102030405060708090a0b0c0d0e0f28023001",
        "0a016d100518b0ea012201142a0103",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_DEAD, 2),
        pb.DeadRecordsValue(offsets=[30], delivery_counts=[7], error="no route"),
        "0a016710062210000102030405060708090a0b0c0d0e0f28023002",
        "0a011e1201071a086e6f20726f757465",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_LOOSE),
        pb.DelayedRecordsValue(due_ms=[DUE_MS + 2], offsets=[40], delivery_counts=[1]),
        "0a016710072210000102030405060708090a0b0c0d0e0f2802",
        "0a0682a0f1c2b1341201281a0101",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_PAGE, 3),
        pb.DelayedRecordsValue(
            due_ms=[DUE_MS, DUE_MS + 1], offsets=[51, 50], delivery_counts=[0, 2]
        ),
        "0a016710082210000102030405060708090a0b0c0d0e0f28023003",
        "0a0c80a0f1c2b13481a0f1c2b134120233321a020002",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_PAGE_PROGRESS, 3),
        pb.PageProgressValue(taken=1),
        "0a016710092210000102030405060708090a0b0c0d0e0f28023003",
        "0801",
    ),
    (
        part(pb.QUEUE_RECORD_KIND_PAGE, 4),
        pb.DelayedRecordsValue(
            due_ms=[DUE_MS + 3],
            offsets=[60],
            delivery_counts=[1],
            provisional={60: pb.ProvisionalDelayValue(delay_ms=3, start_ms=DUE_MS)},
        ),
        "0a016710082210000102030405060708090a0b0c0d0e0f28023004",
        "0a0683a0f1c2b13412013c1a0101220d083c120908031080a0f1c2b134",
    ),
]


def test_every_kind_of_record_has_golden_bytes():
    assert sorted({key.kind for key, *_ in GOLDEN}) == pb.QueueRecordKind.values()[1:]


def fields_set_in(message):
    for field, value in message.ListFields():
        yield field.full_name
        if field.message_type:
            is_map = field.message_type.GetOptions().map_entry
            for inner in value.values() if is_map else value:
                if isinstance(inner, Message):
                    yield from fields_set_in(inner)


def test_every_stored_field_has_golden_bytes():
    covered = {name for row in GOLDEN for message in row[:2] for name in fields_set_in(message)}
    messages = pb.DESCRIPTOR.message_types_by_name.values()
    assert covered == {field.full_name for message in messages for field in message.fields}


@pytest.mark.parametrize(
    ("key", "value", "key_hex", "value_hex"),
    GOLDEN,
    ids=[pb.QueueRecordKind.Name(key.kind) for key, *_ in GOLDEN],
)
def test_a_record_is_written_as_its_golden_bytes(key, value, key_hex, value_hex):
    record = QueueRecord(key, value.SerializeToString(deterministic=True))
    assert QUEUE_CODEC.encode(record) == (bytes.fromhex(key_hex), bytes.fromhex(value_hex))


def test_the_golden_bytes_load_as_a_queue():
    records = [
        QUEUE_CODEC.decode(bytes.fromhex(key), bytes.fromhex(value)) for _, _, key, value in GOLDEN
    ]
    group = ShareGroup("g", QueueConfig(), records, 0, lambda _: None)
    assert (list(group.members), group.settings.delivery_count_limit) == (["m"], 7)
    assert (group.topics, group.dead_letter_topics) == ({TOPIC: 3}, {"jobs": "failed"})
    assert (group.epoch, group.was_joined) == (9, True)
    assert (group.members["m"].value.epoch, group.members["m"].value.rack) == (8, "east")
    assert group.backlogs.of("failed", bytes(16)).next_offsets == {1: 6}
    state = group.partitions[TOPIC, 2]
    assert state.position.expired_timestamp_ms == DUE_MS
    assert (state.position.next_offset, state.ready, state.suspects) == (500, {10: 1, 11: 2}, {11})
    assert state.needed_offset() == 5
    assert state.held("m", 5) == [20]
    assert list(state.dead_records()) == [(30, 7, "no route")]
    assert list(state.delayed.take_due(DUE_MS + 2, 10).items()) == [(50, 2), (40, 1)]
