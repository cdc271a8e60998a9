"""One of everything, stored through the public API, and read back again.

What was stored is JSON, with bytes in base64::

    {"topics": {name: [[partition, offset, timestamp, key, value, headers], …]},
     "groups": {id: [[topic, partition, offset], …]},
     "classic": see ``stored_by_kafka``; not in the oldest}
"""

import base64
import time
from collections.abc import Iterator
from typing import Any

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.record.key_hashes import TOPIC_PARTITIONERS

PARTITIONS = 3
GROUP = "readers"
COMPACTED = "compacted"
TOPICS = {
    "plain": {},
    "lz4": {"retention.ms": "-1", "key.partitioner": "crc32"},
    "zstd": {"segment.bytes": "1048576"},
    COMPACTED: {
        "cleanup.policy": "compact",
        "segment.bytes": "65536",
        "min.cleanable.dirty.ratio": "0.1",
    },
    "cached": {"flush.mode": "page_cache"},
}
_RETYPED = "retyped"
_READ_BY_GROUP = ["plain", "lz4"]
_FIRST_MS = 1_760_000_000_000

Stored = dict[str, Any]


def _text(data: bytes | None) -> str | None:
    return None if data is None else base64.b64encode(data).decode()


def store(address: str) -> Stored:
    """Store one of everything; return what must be read back."""
    stored: Stored = {"topics": {}, "groups": {}}
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics(
            [NewTopic(name, PARTITIONS, configs=configs) for name, configs in TOPICS.items()]
        )
        admin.wait_for_topics(list(TOPICS))
        for name in TOPICS:
            stored["topics"][name] = _produce(address, name)
        stored["topics"][_RETYPED] = _produce_retyped(admin, address)
        _commit_some(address)
        stored["groups"][GROUP] = sorted(
            [at.topic, at.partition, found.offset]
            for at, found in admin.list_group_offsets(GROUP).items()
        )
    return stored


def records_for(topic: str, count: int) -> Iterator[tuple[Any, ...]]:
    """Timestamp, key, value and headers of records of every kind."""
    for number in range(count):
        key = b"k%d" % (number % 40) if number % 7 or topic.endswith(COMPACTED) else None
        text = f"zeile {number} ü世 ".encode() * (1 + number % 5) + bytes([number % 256])
        value = {49: None, 48: b""}.get(number % 50, text)
        headers = [("n", b"%d" % number), ("n", b"again"), ("leer", b"")]
        yield _FIRST_MS + number * 1000, key, value, headers if number % 3 == 0 else []


def as_json(time_ms: int, key: bytes | None, value: bytes | None, headers: Any) -> list[Any]:
    """A row without its partition and offset."""
    return [time_ms, _text(key), _text(value), [[name, _text(data)] for name, data in headers]]


def _produce(address: str, topic: str) -> list[list[Any]]:
    codec = topic if topic in ("lz4", "zstd") else "none"
    rows, receipts = [], []
    with Producer(bootstrap_servers=address, compression_type=codec) as producer:
        for time_ms, key, value, headers in records_for(topic, 3000):
            receipts.append(
                producer.send(topic, value, key=key, headers=headers, timestamp_ms=time_ms)
            )
            rows.append(as_json(time_ms, key, value, headers))
        producer.flush()
    placed = [(receipt.result(10).partition, receipt.result(10).offset) for receipt in receipts]
    return sorted([*place, *row] for place, row in zip(placed, rows, strict=True))


def _produce_retyped(admin: Admin, address: str) -> list[list[Any]]:
    """Records of both timestamp types, in a topic with settings that 0.2.0 does not accept."""
    configs = {"cleanup.policy": "", "max.message.bytes": "10485760", "preallocate": "true"}
    admin.create_topics([NewTopic(_RETYPED, PARTITIONS, configs=configs)])
    rows = []
    for kind in ("CreateTime", "LogAppendTime", "CreateTime"):
        admin.alter_configs({_RETYPED: {"message.timestamp.type": kind}})
        time.sleep(1)  # until the broker has the new setting
        with Producer(bootstrap_servers=address) as producer:
            for time_ms, key, value, headers in records_for(_RETYPED, 10):
                sent = producer.send(
                    _RETYPED, value, key=key, headers=headers, timestamp_ms=time_ms
                )
                at = sent.result(10)
                assert (at.timestamp_ms == time_ms) == (kind == "CreateTime")
                rows.append(
                    [at.partition, at.offset, *as_json(at.timestamp_ms, key, value, headers)]
                )
    return sorted(rows)


def check_keys_stay(address: str, stored: Stored) -> None:
    """A producer with default settings would send each stored key to its partition again."""
    with Admin(bootstrap_servers=address) as admin:
        for topic in admin.describe_topics(["plain", "lz4"]):
            partition_of = TOPIC_PARTITIONERS[topic.key_partitioner]
            places = {(row[3], row[0]) for row in stored["topics"][topic.name] if row[3]}
            assert places == {
                (key, partition_of(base64.b64decode(key), PARTITIONS)) for key, _ in places
            }


def _commit_some(address: str) -> None:
    with Consumer(
        bootstrap_servers=address,
        group_id=GROUP,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    ) as consumer:
        consumer.subscribe(_READ_BY_GROUP)
        read = 0
        while read < 2000:
            read += len(consumer.consume(500, 1.0))
        consumer.commit()


def read_topic(address: str, topic: str) -> list[list[Any]]:
    """Every record of a topic, in the form in which it was stored."""
    with Consumer(bootstrap_servers=address, auto_offset_reset="earliest") as consumer:
        places = [TopicPartition(topic, number) for number in range(PARTITIONS)]
        consumer.assign(places)
        ends = consumer.end_offsets(places)
        rows: list[list[Any]] = []
        while any(consumer.position(place) < end for place, end in ends.items()):
            rows += map(_row, consumer.consume(1000, 1.0))
    return sorted(rows, key=lambda row: row[:2])


def check_topic(address: str, topic: str, rows: list[list[Any]]) -> None:
    """Check that a topic has the records that were stored."""
    found = read_topic(address, topic)
    if COMPACTED in topic:  # only the newest value of each key must remain
        assert [row for row in found if row not in rows] == []
        newest = {row[3]: row for row in rows}
        assert [row for row in newest.values() if row[4] and row not in found] == []
    else:
        assert found == rows


def read_commits(address: str, group: str) -> dict[tuple[str, int], int]:
    """The committed offsets of a group, by topic and partition."""
    with Admin(bootstrap_servers=address) as admin:
        found = admin.list_group_offsets(group)
    return {(at.topic, at.partition): entry.offset for at, entry in found.items()}


def read_rest(address: str, stored: Stored) -> list[tuple[str, int, int]]:
    """Places of the records that the group still has to read."""
    left = sum(len(stored["topics"][name]) for name in _READ_BY_GROUP)
    left -= sum(offset for _, _, offset in stored["groups"][GROUP])
    places: list[tuple[str, int, int]] = []
    with Consumer(bootstrap_servers=address, group_id=GROUP, enable_auto_commit=False) as consumer:
        consumer.subscribe(_READ_BY_GROUP)
        while len(places) < left:
            records = consumer.consume(1000, 10.0)
            assert records, f"only {len(places)} of {left} records came"
            places += [(record.topic, record.partition, record.offset) for record in records]
    return sorted(places)


def _row(record: Any) -> list[Any]:
    fields = as_json(record.timestamp_ms, record.key, record.value, record.headers)
    return [record.partition, record.offset, *fields]
