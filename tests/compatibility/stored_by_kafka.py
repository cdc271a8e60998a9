"""What only Kafka's clients store: their batches, and a classic group with a member. That is::

{"member": id, "generation": number, "assignment": hex}

A second group has a negative offset, and a member whose pattern needs RE2.
"""

import asyncio
from datetime import timedelta

import aiokafka
import confluent_kafka
from kio.schema.join_group.v3.request import JoinGroupRequest, JoinGroupRequestProtocol
from kio.schema.sync_group.v2.request import SyncGroupRequest, SyncGroupRequestAssignment

from millstream import Admin, NewTopic
from millstream.record import CODEC_NUMBERS
from tests.compatibility.stored import COMPACTED, PARTITIONS, TOPICS, as_json, records_for
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_groups import KafkaGroup

_TOPIC = "kafka"
_COMPACTED = f"kafka-{COMPACTED}"
_GROUP = "classic"
_POLLING_GROUP = "polling"
# In version 0 of the consumers' protocol: that topic, and its partition 0.
_SUBSCRIPTION = b"\0\0\0\0\0\1\0\5kafka\xff\xff\xff\xff"
_ASSIGNMENT = b"\0\0\0\0\0\1\0\5kafka\0\0\0\1\0\0\0\0\xff\xff\xff\xff"


def store_by_kafka(address, bootstrap, stored):
    """Store it, and add it to what must be read back."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics(
            [
                NewTopic(_TOPIC, PARTITIONS),
                NewTopic(_COMPACTED, PARTITIONS, configs=TOPICS[COMPACTED]),
            ]
        )
        admin.wait_for_topics([_TOPIC, _COMPACTED])
    rows = [row for codec in CODEC_NUMBERS for row in _produce(bootstrap, _TOPIC, codec, 200)]
    stored["topics"][_TOPIC] = rows + asyncio.run(_produce_framed_snappy(bootstrap))
    stored["topics"][_COMPACTED] = _produce(bootstrap, _COMPACTED, "none", 1200)
    stored["classic"] = _join(bootstrap)


def store_polling_group(bootstrap, stored):
    """Call this shortly before the node stops, because the member's session expires."""
    with KafkaGroup(bootstrap, _POLLING_GROUP) as group:
        assert not group.commit(-2, topic=_TOPIC)
        joined = group.poll(0, subscribed_topic_names=[], subscribed_topic_regex="(?i)KAFKA")
        assert not joined.error_code
    stored["polling"] = {"offset": -2, "pattern": "(?i)KAFKA"}


def polling_group(bootstrap):
    """The offset of the second group and the pattern of its member."""
    with KafkaGroup(bootstrap, _POLLING_GROUP) as group:
        (member,) = group.describe_consumers().members
        offset = group.committed(topic=_TOPIC).committed_offset
    return {"offset": offset, "pattern": member.subscribed_topic_regex}


def _produce(bootstrap, topic, codec, count):
    config = {"compression.type": codec, "enable.idempotence": True, "batch.num.messages": 100}
    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, **config})
    records, reports = list(records_for(topic, count)), []
    for time_ms, key, value, headers in records:
        producer.produce(
            topic,
            value,
            key,
            0,
            lambda _, one: reports.append(one),
            timestamp=time_ms,
            headers=headers,
        )
    producer.flush(30)
    assert not any(one.error() for one in reports)
    return [[0, one.offset(), *as_json(*sent)] for one, sent in zip(reports, records, strict=True)]


async def _produce_framed_snappy(bootstrap):
    """librdkafka writes snappy without a frame."""
    producer = aiokafka.AIOKafkaProducer(bootstrap_servers=bootstrap, compression_type="snappy")
    records = list(records_for(_TOPIC, 40))
    async with producer:
        sends = [
            await producer.send(_TOPIC, value, key, 1, time_ms, headers)
            for time_ms, key, value, headers in records
        ]
        reports = await asyncio.gather(*sends)
    return [[1, one.offset, *as_json(*sent)] for one, sent in zip(reports, records, strict=True)]


def _join(bootstrap):
    request = JoinGroupRequest(
        group_id=_GROUP,
        session_timeout=timedelta(minutes=5),
        rebalance_timeout=timedelta(minutes=5),
        member_id="",
        protocol_type="consumer",
        protocols=(JoinGroupRequestProtocol(name="range", metadata=_SUBSCRIPTION),),
    )
    with KafkaClient(bootstrap) as client:
        joined = client.call(request)
    assert not joined.error_code, joined
    classic = {"member": joined.member_id, "generation": joined.generation_id}
    given = SyncGroupRequestAssignment(member_id=joined.member_id, assignment=_ASSIGNMENT)
    return {**classic, "assignment": assignment_of(bootstrap, classic, given)}


def assignment_of(bootstrap, classic, *given):
    """What the member has in its generation, without joining again."""
    request = SyncGroupRequest(
        group_id=_GROUP,
        generation_id=classic["generation"],
        member_id=classic["member"],
        assignments=given,
    )
    with KafkaClient(bootstrap) as client:
        synced = client.call(request)
    assert not synced.error_code, synced
    return synced.assignment.hex()


def read_by_kafka(bootstrap, topic, count):
    """The first records of a topic, in the form in which they were stored."""
    config = {
        "group.id": "unused",
        "enable.auto.commit": False,
        "check.crcs": True,
        "fetch.wait.max.ms": 10,
    }
    consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, **config})
    try:
        consumer.assign(
            [confluent_kafka.TopicPartition(topic, one, 0) for one in range(PARTITIONS)]
        )
        return sorted(map(_row, consumer.consume(count, 30)))
    finally:
        consumer.close()


def _row(record):
    fields = as_json(record.timestamp()[1], record.key(), record.value(), record.headers() or ())
    return [record.partition(), record.offset(), *fields]
