"""The topics, records and idle groups that are migrated."""

import random
import time
from collections.abc import Iterable, Iterator
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Message, Producer

import millstream
from tools.migration.cluster import Cluster
from tools.migration.comparison import Partition
from tools.migration.traffic import ORDERS
from tools.migration.waiting import TIMEOUT_S, MigrationError, until

TOPICS = r"orders|payments|customers|logs\..*"
# An idle group that has read all payments, and one that is far behind in several topics.
UP_TO_DATE, FAR_BEHIND = "ledger", "audit"
# The settings that ``write_in_millstream`` uses and that Kafka 4 does not have.
NOT_IN_KAFKA = {
    "flush.mode": "page_cache",
    "key.partitioner": "crc32",
    "message.format.version": "3.0-IV1",
    "message.downconversion.enable": "false",
    "message.timestamp.difference.max.ms": "86400000",
}
# All settings that Kafka 4 does not have. MirrorMaker must exclude each of them.
LEFT_OUT = NOT_IN_KAFKA.keys() | {
    "dead.letter.sources",
    "key.schema.required",
    "retention.dead.letter.queues",
    "retention.queues",
    "seal.enable",
    "search.mode",
    "value.schema.required",
}
_CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
_HOUR_MS = 3_600_000
_TWO_DAYS_MS = 48 * _HOUR_MS
_PER_PARTITION = 2000

# The arguments of ``Producer.produce``.
Sent = dict[str, Any]


def fill(kafka: Cluster) -> None:
    """Create the topics and idle groups in Kafka."""
    kafka.create(ORDERS, 4, {"retention.ms": "2592000000", "min.insync.replicas": "2"})
    _fill_logs(kafka)
    _fill_payments(kafka)
    _fill_customers(kafka)
    payments = kafka.end_offsets(kafka.partitions(["payments"]))
    kafka.commit(UP_TO_DATE, payments)
    ends = kafka.end_offsets(kafka.partitions(["logs.app", "logs.trimmed", "customers"])) | payments
    kafka.commit(FAR_BEHIND, {partition: end // 2 for partition, end in ends.items()})


def change_topics(source: Cluster) -> None:
    """Create a topic, add a partition and change a setting, as happens while MirrorMaker runs."""
    name = f"logs.new-in-{source.name.lower()}"
    source.create(name, 1, {"retention.bytes": "1073741824"})
    _send(_producer(source), name, _varied(100, 1))
    partitions = len(source.partitions(["logs.app"])) + 1
    source.grow("logs.app", partitions)
    _send(_producer(source), "logs.app", _varied(100 * partitions, partitions))
    source.alter("logs.app", "retention.bytes", str(partitions << 30))


def write_in_millstream(cluster: Cluster, grpc_bootstrap: str) -> None:
    """Use Millstream's own settings, and its SDK, whose batches the broker converts for Kafka's
    clients."""
    cluster.create("logs.native", 2, {**NOT_IN_KAFKA, "retention.ms": "-1"})
    cluster.alter("logs.app", "flush.mode", "page_cache")
    for codec in _CODECS:
        with millstream.Producer(bootstrap_servers=grpc_bootstrap, compression_type=codec) as sdk:
            sent = [
                sdk.send(topic, one["value"], key=one["key"], headers=one["headers"])
                for topic in ("logs.native", "logs.app")
                for one in _varied(500, 1)
            ]
            for result in sent:
                result.result(TIMEOUT_S)


def _fill_logs(kafka: Cluster) -> None:
    kafka.create("logs.app", 3, {"segment.bytes": "16777216", "segment.index.bytes": "1048576"})
    for codec in _CODECS:
        _send(_producer(kafka, compression_type=codec), "logs.app", _varied(3 * _PER_PARTITION, 3))

    kafka.create("logs.trimmed", 2, {"compression.type": "zstd", "retention.ms": "-1"})
    _send(_producer(kafka), "logs.trimmed", _varied(2 * _PER_PARTITION, 2))
    kafka.delete_records(Partition("logs.trimmed", 0), _PER_PARTITION // 4)
    # The offset of the group FAR_BEHIND is below this log start offset.
    kafka.delete_records(Partition("logs.trimmed", 1), _PER_PARTITION * 3 // 4)

    kafka.create("logs.large", 1, {"max.message.bytes": "4194304"})
    large = [{"value": random.Random(seed).randbytes(3_000_000)} for seed in range(2)]
    _send(_producer(kafka, message_max_bytes=4194304), "logs.large", large)

    kafka.create("logs.empty", 2, {"unclean.leader.election.enable": "true"})


def _fill_payments(kafka: Cluster) -> None:
    """Write transactions, of which every third and the last are aborted."""
    kafka.create("payments", 2, {"message.timestamp.type": "LogAppendTime"})
    producer = _producer(kafka, transactional_id="payments")
    producer.init_transactions(TIMEOUT_S)
    for number in range(1, 10):
        producer.begin_transaction()
        _send(producer, "payments", _varied(200, 2))
        if number % 3:
            producer.commit_transaction(TIMEOUT_S)
        else:
            producer.abort_transaction(TIMEOUT_S)
    # The markers are written after the transaction has ended.
    partitions = kafka.partitions(["payments"])
    until(lambda: set(kafka.end_offsets(partitions).values()) == {909}, "the transaction markers")


def _fill_customers(kafka: Cluster) -> None:
    """Write a compacted topic with tombstones, and wait until compaction has left gaps in it."""
    kafka.create("customers", 1, {"cleanup.policy": "compact", "segment.ms": str(_HOUR_MS)})
    chance, now_ms = random.Random(0), int(time.time() * 1000)
    # Kafka rolls the segment at the first record that is more than segment.ms newer.
    for timestamp, count in ((now_ms - _TWO_DAYS_MS, _PER_PARTITION), (now_ms, 100)):
        updates = (
            {
                "key": b"customer-%d" % chance.randrange(500),
                "value": b"address-%d" % number if number % 10 else None,
                "timestamp": timestamp,
            }
            for number in range(count)
        )
        _send(_producer(kafka), "customers", updates)
    partition = Partition("customers", 0)
    until(lambda: len(kafka.read(["customers"])[partition]) < _PER_PARTITION, "compaction")
    # From now on neither cluster compacts the topic, so that every record can be compared.
    kafka.alter("customers", "min.compaction.lag.ms", str(10 * _TWO_DAYS_MS))
    # A target with this setting would reject the older records.
    kafka.alter("customers", "message.timestamp.before.max.ms", str(_HOUR_MS))


def _varied(count: int, partitions: int) -> Iterator[Sent]:
    """Yield records with every kind of key, value and header, and with unordered timestamps."""
    chance, now_ms = random.Random(), int(time.time() * 1000)
    for number in range(count):
        line = f'{{"n": {number}, "path": "/größe/{chance.random()}"}}'.encode()
        trace = ("trace", chance.randbytes(16))
        odd_headers = [("twice", b"1"), ("twice", b"2"), ("empty", b""), ("null", None), trace]
        yield {
            "partition": number % partitions,
            "key": chance.choice([None, b"", b"host-%d" % (number % 20), chance.randbytes(8)]),
            "value": chance.choice([None, b"", line, line, line * 20, chance.randbytes(200)]),
            "headers": chance.choice([[], [trace], odd_headers]),
            "timestamp": now_ms - chance.randrange(_TWO_DAYS_MS),
        }


def _producer(cluster: Cluster, **settings: Any) -> Producer:
    return Producer(cluster.client_settings(enable_idempotence=True, **settings))


def _send(producer: Producer, topic: str, records: Iterable[Sent]) -> None:
    def check(error: KafkaError | None, message: Message) -> None:
        if error:
            raise KafkaException(error)

    for record in records:
        producer.produce(topic, on_delivery=check, **record)
    if producer.flush(TIMEOUT_S):
        raise MigrationError(f"records for {topic} were not acknowledged")
