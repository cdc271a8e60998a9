"""Replicas copy their history from a backup, also if they join or lose their disk meanwhile."""

import json
import shutil

import pytest

from millstream import Admin, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from tests.cluster.restored import command, committed_values, wait_until_restored
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.waiting import wait_until

pytestmark = pytest.mark.full
TOPICS = [
    NewTopic("events", 1, 2, {"segment.bytes": "1048576", "min.insync.replicas": "1"}),
    NewTopic("logs", 1, 3),
    NewTopic("state", 1, 3, {"cleanup.policy": "compact"}),
]
EVENTS = TopicPartition("events", 0)
CONFIG = {"offsets.topic.num.partitions": 1}


def contents(cluster):
    servers = cluster.bootstrap_servers
    return {topic.name: committed_values(topic.name, bootstrap_servers=servers) for topic in TOPICS}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """Return a backup with aborted and open transactions, and its committed values."""
    backup = tmp_path_factory.mktemp("backup")
    with Cluster(3, config=CONFIG | SEAL_AT_ONCE) as cluster:
        servers = cluster.bootstrap_servers
        with (
            Admin(bootstrap_servers=servers) as admin,
            Producer(
                bootstrap_servers=servers, transactional_id="t", compression_type="none"
            ) as producer,
        ):
            admin.create_topics(TOPICS)
            producer.init_transactions()
            for number in range(22):
                if number == 21:
                    admin.delete_records({TopicPartition("logs", 0): 3, EVENTS: 3})
                    wait_until_sealed(servers, "logs")
                    expected = contents(cluster)
                producer.begin_transaction()
                producer.send_many("events", [b"%d" % number + bytes(100_000)] * 7)
                producer.send_many("logs", [f"level=info number={number}"] * 7)
                producer.send("state", str(number), key=str(number % 5))
                producer.flush()
                if number == 21:
                    command(servers, "backup", backup.as_uri())
                (producer.abort_transaction if number % 3 == 1 else producer.commit_transaction)()
    return backup, expected


def oldest_chunk(backup):
    """Return the path and the end offset of the first chunk of the longest manifest."""
    manifests = {path: json.loads(path.read_text()) for path in backup.rglob("*.manifest.json")}
    path = max(manifests, key=lambda path: len(manifests[path]["chunks"]))
    chunk = manifests[path]["chunks"][0]
    return path.with_name(chunk["data"]["name"]), chunk["end_offset"]


def wait_for_problem(admin, text):
    wait_until(
        lambda: text in str(admin.describe_health()),
        lambda: str(admin.describe_health()),
        pause_s=0.1,
    )


def wait_in_sync(admin):
    def in_sync():
        topics = admin.describe_topics([topic.name for topic in TOPICS])
        return all(len(topic.partitions[0].in_sync_replica_ids) == 3 for topic in topics)

    wait_until(in_sync, "three replicas in sync")


@pytest.mark.parametrize("has_manifest", [True, False], ids=["seeded", "manifest missing"])
def test_new_and_wiped_replicas_get_the_whole_history(original, has_manifest, tmp_path):
    backup = shutil.copytree(original[0], tmp_path / "backup")
    expected = {topic: dict(values) for topic, values in original[1].items()}
    chunk, _ = oldest_chunk(backup)
    hidden = {chunk: chunk.rename(tmp_path / chunk.name)}
    config = CONFIG | {"restore.from": backup.as_uri()}
    with (
        Cluster(3, folder=tmp_path / "data", config=config) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        wait_for_problem(admin, chunk.name)
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            expected["events"][0, producer.send_and_wait("events", "new").offset] = b"new"
        for path in () if has_manifest else list(chunk.parent.glob("*.manifest.json")):
            hidden[path] = path.rename(tmp_path / path.name)
        cluster.stop(wiped := cluster.leader("events"))
        shutil.rmtree(tmp_path / "data" / str(wiped))
        cluster.restart(wiped)
        admin.alter_partition_reassignments({EVENTS: [2, 3, 4]})
        wait_in_sync(admin)
        for path, moved in hidden.items():
            moved.rename(path)
        wait_until_restored(admin)
        shutil.rmtree(backup)
        for _ in range(2):
            assert contents(cluster) == expected
            cluster.stop(cluster.leader("events"))
        assert contents(cluster) == expected


def test_a_trim_beyond_a_lost_object_completes_the_restore(original, tmp_path):
    backup = shutil.copytree(original[0], tmp_path / "backup")
    chunk, end_offset = oldest_chunk(backup)
    chunk.write_bytes(bytes(chunk.stat().st_size))
    with (
        Cluster(config=CONFIG | {"restore.from": backup.as_uri()}) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        wait_for_problem(admin, f"offset {end_offset}")
        cluster.kill(1)
        cluster.restart(1)
        admin.delete_records({EVENTS: end_offset})
        wait_until_restored(admin)
        shutil.rmtree(backup)
        kept = {at: value for at, value in original[1]["events"].items() if at[1] >= end_offset}
        assert contents(cluster) == original[1] | {"events": kept}
        wait_until(lambda: admin.describe_topic_usage(["logs"]).topics[0].sealed_disk_bytes)
