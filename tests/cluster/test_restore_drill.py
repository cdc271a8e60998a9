"""Three secured nodes lose all their disks under load, and are restored from an S3 bucket."""

import shutil
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

from millstream import (
    Acl,
    Admin,
    NewTopic,
    Producer,
)
from millstream_server.local_cluster import ReservedPorts
from tests.cluster import bank
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import committed_values, wait_until_restored
from tests.sealing import SEAL_AT_ONCE
from tests.security.secured import secure_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.full
TOPICS = [
    NewTopic("logs", 1, 3, {"local.retention.bytes": "0"}),
    NewTopic("transfers", 2, 3),
    NewTopic("debits", 2, 3, {"remote.storage.enable": "false"}),
    NewTopic("credits", 2, 3, {"cleanup.policy": "compact"}),
]
ACLS = {Acl("User:bank", "ALL", kind, "*") for kind in ("TOPIC", "GROUP", "TRANSACTIONAL_ID")}
CONFIG = {
    **SEAL_AT_ONCE,
    "archive.upload.ms": 1000,
    "backup.interval.ms": 1000,
    "offsets.topic.num.partitions": 2,
    "offsets.topic.replication.factor": 3,
}


@contextmanager
def three_nodes(folder, config):
    """Yield the bootstrap servers. At the end, kill the nodes and destroy their disks."""
    with closing(ReservedPorts()) as reserved, ThreadPoolExecutor(3) as pool:
        ports = dict(enumerate(reserved.take_all([0, 0, 0]), 1))
        voters = ",".join(f"{number}@127.0.0.1:{port}" for number, port in ports.items())
        config = config | {"controller.quorum.voters": voters, "cluster.id": folder.name}
        nodes = [
            EmbeddedNode(folder / str(number), port=port, node_id=number, **config)
            for number, port in ports.items()
        ]
        try:
            list(pool.map(EmbeddedNode.start, nodes))
            yield ",".join(node.address for node in nodes)
        finally:
            list(pool.map(EmbeddedNode.kill, nodes))
            for node in nodes:
                shutil.rmtree(node.folder / "data")


def wait_for_backup(admin, after_ms):
    """Return the time of a continuous backup that was cut after this time."""

    def newer():
        return [
            each.time_ms for each in admin.describe_backups().backups if each.time_ms > after_ms
        ]

    return wait_until(newer, lambda: str(admin.describe_backups()), pause_s=0.1)[0]


def objects_of(bucket, cluster_id):
    return {each["path"]: each["e_tag"] for each in bucket.client().list(cluster_id).collect()}


def check_books(client):
    """Assert that exactly the transfers below the group's offsets are booked, each once and as a
    whole. Return the values of all topics."""
    found = {topic.name: committed_values(topic.name, **client) for topic in TOPICS}
    with Admin(**client) as admin:
        offsets = {
            each.partition: each.offset for each in admin.list_group_offsets("bank").values()
        }
    booked = Counter(found["transfers"][n, at] for n, end in offsets.items() for at in range(end))
    assert Counter(found["debits"].values()) == Counter(found["credits"].values()) == booked
    return found


def test_a_bank_survives_the_loss_of_all_disks(s3_bucket, tmp_path, monkeypatch):
    for name, value in s3_bucket.environment.items():
        monkeypatch.setenv(name, value)
    security, admin_token = secure_settings(tmp_path)
    config = CONFIG | s3_bucket.settings | security
    before, after = tmp_path / "before.jsonl", tmp_path / "after.jsonl"
    with (
        ExitStack() as load,  # It ends after the nodes have been killed.
        three_nodes(tmp_path / "original", config) as servers,
        Admin(bootstrap_servers=servers, token=admin_token) as admin,
    ):
        wait_for_backup(admin, 0)
        admin.create_topics(TOPICS)
        token = admin.create_token("bank").secret
        admin.create_acls(ACLS)
        client = {"bootstrap_servers": servers, "token": token}
        load.enter_context(bank.running(client, before, "order", "book"))
        wait_until(lambda: before.read_text().count("credits") > 100)
        wait_until(lambda: ".parquet" in str(objects_of(s3_bucket, "original")), pause_s=0.2)
        cut_ms = wait_for_backup(admin, time.time() * 1000)
        wait_for_backup(admin, cut_ms)  # A point is published just after it is committed.
    untouched = objects_of(s3_bucket, "original")

    config |= secure_settings(tmp_path)[0] | {"restore.from": s3_bucket.url}
    with (
        three_nodes(tmp_path / "restored", config) as servers,
        Admin(bootstrap_servers=servers, token=(tmp_path / "admin.token").read_text()) as admin,
    ):
        client = {"bootstrap_servers": servers, "token": token}
        found = check_books(client)
        for topic, partition, offset, value, time_ms in bank.acknowledged(before):
            assert time_ms >= cut_ms or found[topic][partition, offset] == value.encode()
        assert set(admin.list_acls()) == ACLS

        with Producer(**client) as producer:
            producer.send_and_wait("transfers", "after the restore")
        count = len(found["transfers"]) + 1
        with bank.running(client, after, "book"):
            wait_until(lambda: len(bank.acknowledged(after)) >= 2 * (count - len(found["debits"])))
        with Producer(**client, transactional_id="bank") as successor:
            successor.init_transactions()  # Aborts the transaction of the killed bank.
        wait_until_restored(admin)
        wait_for_backup(admin, time.time() * 1000)
        assert objects_of(s3_bucket, "original") == untouched
        s3_bucket.client().delete(list(untouched))
        final = check_books(client)
        assert (len(final["debits"]), final["logs"]) == (count, found["logs"])
