"""The migration's scripts notice what MirrorMaker does not copy."""

import json
import subprocess
import sys

import pytest

from millstream import Admin, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from tests.repository import ROOT
from tests.waiting import LIMIT_S


class Migration:
    """Two clusters, of which the source has the longer default retention."""

    def __init__(self, clusters, admins):
        self.clusters = clusters
        self.source, self.target = admins

    def create(self, topic):
        for admin in (self.source, self.target):
            admin.create_topics([NewTopic(topic, 2)])

    def run(self, script, *words):
        addresses = [cluster.kafka_bootstrap for cluster in self.clusters]
        command = [sys.executable, ROOT / "deploy/mirrormaker" / script, *addresses, *words]
        return subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)


@pytest.fixture(scope="module")
def migration():
    with (
        Cluster(log_retention_ms="90d") as source,
        Cluster() as target,
        Admin(bootstrap_servers=source.bootstrap_servers) as source_admin,
        Admin(bootstrap_servers=target.bootstrap_servers) as target_admin,
    ):
        yield Migration((source, target), (source_admin, target_admin))


def test_the_check_fails_while_the_targets_default_retention_is_shorter(migration):
    migration.create("orders")
    failed = migration.run("caught_up.py", "orders")
    assert failed.returncode == 1
    assert "orders: retention.ms is 604800000, but 7776000000 in the source" in failed.stderr
    assert migration.run("caught_up.py", "orders", "--allow-shorter-retention").returncode == 0
    migration.target.alter_configs({"orders": {"retention.ms": "90d"}})
    assert migration.run("caught_up.py", "orders").returncode == 0


def test_a_migration_does_not_start_with_the_progress_of_a_deleted_copy(migration):
    migration.create("payments")
    assert migration.run("caught_up.py", "payments", "--start").returncode == 0
    progress = "mm2-offsets.old.internal"
    key = ["MirrorSourceConnector", {"cluster": "old", "topic": "payments", "partition": 0}]
    migration.target.create_topics([NewTopic(progress)])
    with Producer(bootstrap_servers=migration.clusters[1].bootstrap_servers) as producer:
        producer.send(progress, json.dumps({"offset": 7}), key=json.dumps(key))
    assert migration.run("caught_up.py", "payments", "--start").returncode == 0
    migration.target.delete_topics(["payments"])
    failed = migration.run("caught_up.py", "payments", "--start")
    assert (failed.returncode, "would skip records of payments" in failed.stderr) == (1, True)


def test_a_partition_without_a_translated_offset_is_read_from_its_start(migration):
    migration.create("invoices")
    first, second = (TopicPartition("invoices", number) for number in (0, 1))
    for cluster in migration.clusters:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for partition in (0, 0, 1, 1):
                producer.send("invoices", "x", partition=partition)
    migration.source.alter_group_offsets("billing", {first: 2, second: 1})
    migration.target.alter_group_offsets("billing", {first: 2})
    assert migration.run("missing_offsets.py", "invoices", "billing").returncode == 0
    offsets = migration.target.list_group_offsets("billing")
    assert {place: one.offset for place, one in offsets.items()} == {first: 2, second: 0}
    assert migration.run("missing_offsets.py", "invoices", "misspelled").returncode == 1
