"""Records with a schema are sealed and archived while a broker still runs 0.6.0."""

import subprocess
from pathlib import Path

import pytest

from millstream import Admin, NewTopic, Producer, TopicPartition, search, search_counts
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.local_cluster import LocalCluster, NodePlan, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.checker.events import (
    ALL_EVENTS_QUERY,
    EARLY_ID,
    LATE_ID,
    SCHEMA_CHOICES,
    schema_version,
    text_of,
    value_of,
)
from tests.cluster.released import command, python, run_version
from tests.cluster.restored import committed_values
from tests.cluster.rolling_restart import restart
from tests.cluster.scraping import values
from tests.sealing import wait_until_sealed
from tests.tiered_topics import archive_settings
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.full

LOCAL, ARCHIVED = "local", "archived"
TOPICS = {
    LOCAL: {"seal.enable": "true"},
    ARCHIVED: {"remote.storage.enable": "true", "local.retention.ms": "0"},
}
CONFIG = {
    "auto.leader.rebalance.enable": False,
    "log.retention.check.interval.ms": 200,
    # A follower waits for the leader's file for this long.
    "log.seal.ms": 2000,
}
# Prints each file's values as the release's own reader returns them.
READ_FILES = """
import sys
from pathlib import Path
from types import SimpleNamespace
from millstream_server.sealing.parquet.reader import SealedFile

for path in sys.argv[1:]:
    data = Path(path).read_bytes()
    file = SealedFile(SimpleNamespace(read=lambda at, n: data[at : at + n], size=lambda: len(data)))
    for group in range(len(file.groups)):
        for value in file.read_records(group).columns["value"].to_pylist():
            print(value.hex())
"""


class Orders:
    """A topic on the disks of two brokers, and a topic with the same records in the archive."""

    def __init__(self, cluster: LocalCluster, admin: Admin) -> None:
        self._client = {"bootstrap_servers": cluster.bootstrap_servers}
        self._broker_ids = {node.node_id for node in cluster.plan.with_role("broker")}
        self._admin = admin
        self.values: list[bytes] = []
        admin.create_topics([NewTopic(name, 1, 2, configs) for name, configs in TOPICS.items()])

    def move_to(self, leader: NodePlan) -> None:
        replica_ids = [leader.node_id, *self._broker_ids - {leader.node_id}]
        partitions = [TopicPartition(name, 0) for name in TOPICS]
        self._admin.alter_partition_reassignments(dict.fromkeys(partitions, replica_ids))

        def leads_both() -> bool:
            self._admin.elect_leaders()
            topics = self._admin.describe_topics(list(TOPICS))
            return {topic.partitions[0].leader_id for topic in topics} == {leader.node_id}

        wait_until(leads_both, f"{leader.name} to lead", 0.2)

    def append(self) -> None:
        """Append records with and without a schema, and wait until they are sealed or evicted."""
        with Producer(**self._client, linger_ms=10_000) as producer:
            for schema_id in SCHEMA_CHOICES * 20:
                self.values.append(value_of(b"order-%d" % len(self.values), schema_id))
                for name in TOPICS:
                    producer.send(name, self.values[-1])
        wait_until_sealed(self._client["bootstrap_servers"], LOCAL)

        def is_evicted() -> bool:
            [usage] = self._admin.describe_topic_usage([ARCHIVED], include_partitions=True).topics
            return usage.partitions[0].local_start_offset == len(self.values)

        wait_until(is_evicted, "the archived records to leave the disk", 0.1)

    def append_until_copied(self, follower: NodePlan) -> None:
        """A follower seals its own records if the leader's file is late."""
        copied = count_copies(follower, "copied")

        def is_copied() -> bool:
            self.append()
            return count_copies(follower, "copied") > copied

        wait_until(is_copied, f"{follower.name} to copy a sealed segment")

    def check_bytes(self) -> None:
        for name in TOPICS:
            assert list(committed_values(name, **self._client).values()) == self.values
            assert self._found(name, "") == self.values

    def check_fields(self) -> None:
        events = [value for value in self.values if text_of(value) != value]
        for name in TOPICS:
            assert self._found(name, ALL_EVENTS_QUERY) == events
            for event in (*events[:2], *events[-2:]):
                assert self._found(name, f"text={text_of(event).decode()}") == [event]
            groups = search_counts(name, ALL_EVENTS_QUERY, by="text", **self._client)
            assert {group.values[0].encode() for group in groups} == set(map(text_of, events))

    def _found(self, topic: str, query: str) -> list[bytes]:
        return [hit.value for hit in search(topic, query, **self._client)]


def read_with(release: Path, folder: Path) -> set[bytes]:
    """Return the values in all sealed files below a folder."""

    def read() -> subprocess.CompletedProcess[str] | None:
        words = [*python(release), "-c", READ_FILES, *map(str, folder.rglob("*.parquet"))]
        result = subprocess.run(words, capture_output=True, text=True, timeout=LIMIT_S, check=False)
        # A merge may have replaced a file.
        return None if "FileNotFoundError" in result.stderr else result

    result = wait_until(read, f"the files in {folder}")
    assert result.returncode == 0, result.stderr
    return set(map(bytes.fromhex, result.stdout.split()))


def count_copies(broker: NodePlan, result: str) -> float:
    return sum(values(broker.admin_port, "millstream_seal_copies_total", result=result))


def test_the_release_reads_what_new_brokers_seal_and_its_files_are_decoded_later(
    release_0_6, tmp_path
):
    archive = tmp_path / "archive"
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(1, 2, 1)),
            cluster_id="mixed",
            metadata=1,
            brokers=2,
            coordinators=1,
            config=archive_settings(archive) | CONFIG,
        )
        new, old = plan.with_role("broker")
        for node in plan.nodes:
            node.folder.mkdir(parents=True, exist_ok=True)
            run_version(node, release_0_6)
        with LocalCluster(plan, command=command) as cluster:
            cluster.start()

            def upgrade(node: NodePlan) -> None:
                run_version(node)
                restart(cluster, node, keep_disk=True)

            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                orders = Orders(cluster, admin)
                orders.append()
                for node in plan.nodes:
                    if node is not old:
                        upgrade(node)

                for leader, follower in ((new, old), (old, new)):
                    orders.move_to(leader)
                    orders.append_until_copied(follower)
                    orders.check_bytes()
                    assert count_copies(follower, "rejected") == 0
                assert admin.describe_quorum().metadata_version < LATEST_VERSION
                for folder in (new.folder / "data", old.folder / "data", archive):
                    assert read_with(release_0_6, folder) == set(orders.values)

                upgrade(old)
                wait_until(
                    lambda: admin.describe_quorum().metadata_version == LATEST_VERSION, "the raise"
                )
                admin.import_schemas(map(schema_version, (EARLY_ID, LATE_ID)))
                for leader in (new, old):
                    orders.move_to(leader)
                    orders.check_fields()
                    orders.check_bytes()
                orders.append()
                orders.check_fields()
                orders.check_bytes()
