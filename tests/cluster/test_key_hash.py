"""One key stays in one partition, whichever client writes it and whatever happens to its topic."""

import asyncio
import subprocess
import sys
import uuid

import confluent_kafka
import grpc
import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource

from millstream import Admin, NewTopic, Producer, read_table
from millstream.compat import confluent
from millstream.record.key_hashes import consistent_random, murmur2_random
from millstream.testing import Cluster
from millstream.v1.broker_service_pb2 import PublishRecord, PublishRequest
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from tests.cluster.restored import command
from tests.repository import ROOT
from tests.waiting import LIMIT_S, wait_until

SETTING = "key.partitioner"
PARTITIONS = 3
KEYS = [b"customer-%d" % number for number in range(60)]
PLACES = {
    "murmur2": [murmur2_random(key, PARTITIONS) for key in KEYS],
    "crc32": [consistent_random(key, PARTITIONS) for key in KEYS],
}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=2, num_partitions=PARTITIONS) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


def new_topic(admin, **configs):
    name = f"topic-{uuid.uuid4().hex[:8]}"
    configs = {key.replace("_", "."): value for key, value in configs.items()}
    admin.create_topics([NewTopic(name, PARTITIONS, configs=configs)])
    admin.wait_for_topics([name])
    return name


def hash_of(cluster, topic):
    """Send KEYS with the SDK's default settings, and return the hash that placed them."""
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        receipts = [producer.send(topic, b"{}", key=key) for key in KEYS]
        producer.flush()
        partitions = [receipt.result().partition for receipt in receipts]
    (name,) = [name for name, expected in PLACES.items() if expected == partitions]
    return name


def send_with_librdkafka(cluster, topic, **settings):
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka_bootstrap, **settings})
    for key in KEYS:
        producer.produce(topic, b"{}", key)
    assert not producer.flush(LIMIT_S)


def mismatches(admin, topic):
    findings = admin.describe_health().findings
    return [one.text for one in findings if one.code == "KEY_HASH_MISMATCH" and topic in one.text]


def test_tombstones_from_aiokafka_delete_the_keys_that_the_sdk_has_written(cluster, admin):
    topic = new_topic(admin, cleanup_policy="compact")
    hash_of(cluster, topic)

    async def delete():
        async with AIOKafkaProducer(bootstrap_servers=cluster.kafka_bootstrap) as producer:
            return [(await producer.send_and_wait(topic, None, key=key)).partition for key in KEYS]

    assert asyncio.run(delete()) == PLACES["murmur2"]
    assert read_table(topic, latest=True, bootstrap_servers=cluster.bootstrap_servers).num_rows == 0


@pytest.mark.parametrize("name", PLACES)
def test_publish_follows_the_topics_hash(cluster, admin, name):
    topic = new_topic(admin, key_partitioner=name)
    records = [PublishRecord(key=key, value=b"") for key in (*KEYS, b"")]
    with grpc.insecure_channel(cluster.bootstrap_servers.split(",")[0]) as channel:
        response = BrokerServiceStub(channel).Publish(PublishRequest(topic=topic, records=records))
    *partitions, of_empty_key = [record.partition for record in response.records]
    assert partitions == PLACES[name]
    assert name == "crc32" or of_empty_key == murmur2_random(b"", PARTITIONS)


def test_the_confluent_adapter_keeps_librdkafkas_hash(cluster, admin):
    topic, partitions = new_topic(admin), {}
    producer = confluent.Producer({"bootstrap.servers": cluster.bootstrap_servers})
    for key in KEYS:
        producer.produce(
            topic, b"", key, on_delivery=lambda _, m: partitions.update({m.key(): m.partition()})
        )
    producer.close()
    assert [partitions[key] for key in KEYS] == PLACES["crc32"]


@pytest.mark.filterwarnings("ignore:alter_configs has been deprecated")
@pytest.mark.parametrize("name", PLACES)
def test_kafkas_alter_configs_keeps_the_hash_and_shows_no_override(cluster, admin, name):
    topic = new_topic(admin, key_partitioner=name)
    kafka = AdminClient({"bootstrap.servers": cluster.kafka_bootstrap})
    resource = ConfigResource("topic", topic, {"retention.ms": "86400000"})
    kafka.alter_configs([resource])[resource].result()
    wait_until(lambda: SETTING not in admin.describe_topics([topic])[0].configs)
    entry = kafka.describe_configs([resource])[resource].result()[SETTING]
    assert (entry.value, ConfigSource(entry.source)) == (name, ConfigSource.DEFAULT_CONFIG)
    assert hash_of(cluster, topic) == name


def test_health_names_a_topic_with_keys_of_the_other_hash_until_its_advice_is_followed(
    cluster, admin
):
    agreeing, topic = new_topic(admin), new_topic(admin)
    send_with_librdkafka(cluster, agreeing, partitioner="murmur2_random")
    send_with_librdkafka(cluster, topic, **{"compression.type": "lz4"})
    wait_until(lambda: mismatches(admin, topic), "the finding")
    assert not mismatches(admin, agreeing)
    servers = cluster.bootstrap_servers
    assert f"{SETTING}=murmur2" in command(servers, "topic", "describe", topic)
    _, *words = mismatches(admin, topic)[0].split("`")[-2].split()
    command(servers, *words, "--yes")
    wait_until(lambda: not mismatches(admin, topic), "the end of the finding")
    assert hash_of(cluster, topic) == "crc32"


def test_health_notices_a_second_producer_with_the_other_hash(cluster, admin):
    topic = new_topic(admin)
    hash_of(cluster, topic)
    assert not mismatches(admin, topic)
    send_with_librdkafka(cluster, topic)
    wait_until(lambda: mismatches(admin, topic), "the finding")


def test_the_migration_sets_the_hash_that_the_copied_keys_follow(cluster, admin):
    of_c, of_java, empty, mixed = topics = [new_topic(admin) for _ in range(4)]
    for topic in (of_c, mixed):
        send_with_librdkafka(cluster, topic)
    for topic in (of_java, mixed):
        send_with_librdkafka(cluster, topic, partitioner="murmur2_random")
    script = [sys.executable, ROOT / "deploy/mirrormaker/key_hashes.py", cluster.kafka_bootstrap]
    printed = subprocess.check_output([*script, "|".join(topics)], text=True, timeout=LIMIT_S)
    assert set(printed.splitlines()) == {
        f"{of_c}: {SETTING}=crc32",
        f"{of_java}: {SETTING}=murmur2",
        f"{empty}: its keys do not show a hash; it keeps murmur2",
        f"{mixed}: warning: its keys follow no single hash; it keeps murmur2",
    }
    assert [hash_of(cluster, topic) for topic in topics] == ["crc32", *["murmur2"] * 3]
    admin.delete_topics([mixed])


@pytest.mark.parametrize(("first", "second"), [("crc32", "murmur2"), ("murmur2", "crc32")])
def test_a_topic_keeps_its_hash_under_another_default_and_in_restores(tmp_path, first, second):
    url, settings = (tmp_path / "backup").as_uri(), {"num_partitions": PARTITIONS}
    with Cluster(folder=tmp_path / "data", default_key_partitioner=first, **settings) as cluster:
        assert hash_of(cluster, "orders") == first
        command(cluster.bootstrap_servers, "backup", url)
    settings["default_key_partitioner"] = second
    with Cluster(folder=tmp_path / "data", **settings) as cluster:
        servers = cluster.bootstrap_servers
        command(servers, "restore", "--from", url, "--topic", "orders", "--as", "copy")
        found = [hash_of(cluster, topic) for topic in ("orders", "copy", "new")]
        assert found == [first, first, second]
    with Cluster(restore_from=url, **settings) as cluster:
        assert hash_of(cluster, "orders") == first
