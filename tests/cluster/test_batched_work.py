"""A cluster handles each of several partitions and lines once.

The nodes run in the test's process, so that ``tests/batching/sizes.toml`` can repeat these tests
with batches of a few items.
"""

import json
import socket
from random import Random
from urllib.parse import urlencode

import confluent_kafka
from confluent_kafka.admin import AdminClient
from websockets.sync.client import connect

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from millstream_server.local_cluster import ReservedPorts
from tests.cluster.syslog_node import numbered, stored
from tests.cluster.uploads import post
from tests.waiting import LIMIT_S, wait_until

TOPICS = ["a", "b", "c"]
#: Each partition gets another number of records.
ENDS = {TopicPartition(TOPICS[at // 3], at % 3): at + 2 for at in range(9)}


def fill(cluster, admin):
    admin.create_topics([NewTopic(topic, 3) for topic in TOPICS])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for (topic, partition), end in ENDS.items():
            for _ in range(end):
                producer.send(topic, b"line", partition=partition)


def test_each_partition_is_listed_measured_and_trimmed():
    with (
        Cluster() as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        Consumer(bootstrap_servers=cluster.bootstrap_servers) as consumer,
    ):
        fill(cluster, admin)
        assert [topic.name for topic in admin.list_topics()] == TOPICS
        assert consumer.end_offsets(list(ENDS)) == ENDS
        usages = admin.describe_topic_usage(TOPICS).topics
        assert [usage.record_count for usage in usages] == [9, 18, 27]

        def lags():
            groups = admin.describe_lag(["g"], include_partitions=True).groups
            return [one.lag_records for group in groups for one in group.partitions]

        admin.reset_group_offsets("g", dict.fromkeys(ENDS, 0))
        wait_until(lambda: lags() == list(ENDS.values()), "the lag of each partition")

        kafka = AdminClient({"bootstrap.servers": cluster.kafka_bootstrap})
        trims = [confluent_kafka.TopicPartition(*partition, end) for partition, end in ENDS.items()]
        for result in kafka.delete_records(trims, request_timeout=LIMIT_S).values():
            result.result()
        assert consumer.beginning_offsets(list(ENDS)) == ENDS


def test_each_syslog_message_is_stored_once():
    with ReservedPorts() as ports:
        (port,) = ports.take_all([0])
        with (
            Cluster(syslog_listener=f"127.0.0.1:{port}") as cluster,
            Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        ):
            admin.create_topics([NewTopic("syslog", 1)])
            for word, kind in (("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)):
                messages = numbered(word, 25, padding=40)
                with socket.socket(type=kind) as sender:
                    sender.connect(("127.0.0.1", port))
                    for message in messages:
                        sender.sendall(message + b"\n")
                hits = stored(cluster.bootstrap_servers, word, len(messages))
                assert [hit.value for hit in hits] == messages


def test_each_uploaded_line_reaches_a_tail_once():
    lines = [f"line {number} {'x' * 200}" for number in range(50)]
    query = urlencode({"query": '{service_name="web"}'})
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("logs", 1)])
        url = f"ws://{cluster.bootstrap_servers}/loki/api/v1/tail?{query}"
        with connect(url, proxy=None, open_timeout=LIMIT_S) as tail:
            assert (
                post(cluster.bootstrap_servers, "service=web&topic=logs", "\n".join(lines))[0]
                == 200
            )
            received = []
            while len(received) < len(lines):
                for stream in json.loads(tail.recv(LIMIT_S))["streams"]:
                    received += [line for _, line in stream["values"]]
    assert received == lines


def test_large_records_arrive_intact():
    values = [Random(seed).randbytes(500_000) for seed in range(3)]
    received = []
    with (
        Cluster() as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
        Consumer(bootstrap_servers=cluster.bootstrap_servers) as consumer,
    ):
        admin.create_topics([NewTopic("a", 1)])
        for value in values:
            producer.send("a", value)
        consumer.assign([TopicPartition("a", 0)])
        consumer.seek(TopicPartition("a", 0), 0)

        def has_all():
            received.extend(record.value for record in consumer.consume(len(values), 0.2))
            return len(received) >= len(values)

        wait_until(has_all, "the records")
    assert received == values
