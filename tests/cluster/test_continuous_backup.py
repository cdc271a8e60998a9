"""Real brokers back themselves up to an archive that deletes unused objects almost at once."""

import json
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager

import pytest

from millstream import Admin, Producer
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.sealed_topic import Topic
from tests.tiered_topics import RECORDS, TieredTopic, archive_settings
from tests.waiting import wait_until

CONFIG = {
    "archive.delete.delay.ms": 1000,
    "backup.interval.ms": 500,
    "offsets.topic.num.partitions": 1,
}
ABORTED = 74  # the exit code of a conflict
INVALID = 67
LINES = [f"line {number}" for number in range(RECORDS)]


class Backup:
    """A cluster and the folder of its archive."""

    def __init__(self, address, folder):
        self.client, self.folder = {"bootstrap.servers": address}, folder
        self.admin = Admin.from_config(self.client)

    def close(self):
        self.admin.close()

    def run(self, *words, code=0):
        address = self.client["bootstrap.servers"]
        command = [sys.executable, "-m", "millstream_server.cli", *words, "-b", address]
        result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        assert result.returncode == code, result.stderr
        return result.stdout + (result.stderr if code else "")

    def points(self):
        return sorted(self.folder.glob("*/*/backups/published/*.point.json"))

    def objects(self, topic_id, pattern="*"):
        return set(self.folder.glob(f"*/*/data/{topic_id.hex()}/*/{pattern}"))

    def tiered(self, name):
        TieredTopic(self.admin, self.client, name)
        return self.admin.describe_topics([name])[0].topic_id

    def outlast_garbage(self):
        """Wait until the newest point has been replaced and deleted, which takes a grace period."""
        newest = wait_until(self.points)[-1]
        wait_until(lambda: not newest.exists(), lambda: str(self.admin.describe_backups()))

    def restored(self, topic, name):
        self.run("restore", "--topic", topic, "--as", name)
        return self.run("consume", name, "-o", "start", "-e").splitlines()


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    folder = tmp_path_factory.mktemp("continuous")
    config = archive_settings(folder / "archive") | CONFIG
    with LocalCluster.create(
        folder / "nodes", metadata=1, coordinators=1, config=config
    ) as cluster:
        cluster.start()
        # Broker 1 drives the rounds, so another broker forwards the requests.
        with closing(Backup(cluster.node("broker-3").address, folder / "archive")) as backup:
            yield cluster, backup
        cluster.kill_all()


@contextmanager
def single(path, **settings):
    node = EmbeddedNode(path / "node", **archive_settings(path / "archive") | CONFIG | settings)
    try:
        node.start()
        with closing(Backup(node.address, path / "archive")) as backup:
            yield backup
    finally:
        node.stop()


@pytest.mark.full
def test_trimmed_and_deleted_topics_outlive_the_grace_period_in_the_archives_own_files(shared):
    _, backup = shared
    topic_ids = [backup.tiered(name) for name in ("trimmed", "deleted")]
    backup.run("backup")
    backup.run("topic", "trim", "trimmed", "-p", "0", "-o", str(RECORDS), "--yes")
    backup.admin.delete_topics(["deleted"])
    for _ in range(2):
        backup.outlast_garbage()
    for topic_id in topic_ids:
        assert len(backup.objects(topic_id, "*.parquet")) == 1
        assert not backup.objects(topic_id, "*.chunk.zst")
    status = backup.run("backup", "status")
    assert status.startswith("At risk: the records of the last")
    assert "\ndeleted " in status
    assert backup.restored("trimmed", "untrimmed") == LINES
    assert backup.restored("deleted", "undeleted") == LINES


@pytest.mark.full
def test_an_erasure_replaces_the_archived_files_of_a_deleted_topic(shared):
    _, backup = shared
    topic_id = backup.tiered("leaky")
    backup.run("backup")
    backup.admin.delete_topics(["leaky"])
    before = backup.objects(topic_id).union(backup.points())
    backup.run("erase", "leaky", '"line 42"', "--yes")
    assert not [path for path in before if path.exists()]
    assert backup.restored("leaky", "clean") == [line for line in LINES if line != "line 42"]


@pytest.mark.full
def test_another_broker_drives_the_rounds_and_reports_a_leaderless_partition(shared):
    cluster, backup = shared
    # The problem names only one partition, and an earlier test may still be restoring another.
    if earlier := [one.name for one in backup.admin.list_topics() if not one.internal]:
        backup.admin.delete_topics(earlier)
    with closing(Topic(cluster, 3)) as topic, closing(Topic(cluster, 1)) as lonely:
        lonely.move_to(cluster.node("broker-1").node_id)
        with Producer.from_config(backup.client) as producer:
            values = topic.write(producer, "before")
            cluster.kill("broker-1")
            values += topic.write(producer, "after")
        wait_until(lambda: "no leader" in backup.admin.describe_backups().problem, pause_s=0.1)
        assert "lacks the newest records" in backup.run("backup", code=1)
        point = json.loads(backup.points()[-1].read_bytes())["point"]
        (saved,) = (each for each in point["topics"] if each["name"] == topic.name)
        assert saved["partitions"][0]["end_offset"] == len(values)
        cluster.restart("broker-1")
        wait_until(lambda: not backup.admin.describe_backups().problem, pause_s=0.1)


@pytest.mark.full
def test_a_deleted_topic_leaves_the_archive_after_the_backups_retention(tmp_path):
    with single(tmp_path, backup_retention_ms=500, archive_delete_delay_ms=1) as backup:
        topic_id = backup.tiered("expiring")
        backup.run("backup")
        backup.admin.delete_topics(["expiring"])
        wait_until(lambda: not backup.objects(topic_id), lambda: str(backup.objects(topic_id)))
        assert not backup.admin.describe_backups().deleted_topics
        assert "backup_age_seconds=" in backup.run("health")


def test_a_backup_that_the_cluster_has_no_record_of_is_kept_until_an_operator_deletes_it(tmp_path):
    with single(tmp_path, backup_interval_ms=0) as backup:
        assert "all records" in backup.run("backup", "status", code=1)
        backup.tiered("logs")
        backup.run("backup")
        (own,) = backup.points()
        newer = shutil.copy(own, own.with_name(own.name.replace("1-", "2-", 1)))
        assert "no record of" in backup.run("backup", code=ABORTED)
        assert backup.points() == [own, newer]
        restore = "restore", "--dry-run", "--as", "copy", "--topic"
        assert "--from file://" in backup.run(*restore, "logs", "--format", "json")
        assert "--from file://" in backup.run(*restore, "later", code=INVALID)
        shutil.rmtree(own.parents[1])
        backup.run("backup", "--force")
        assert backup.restored("logs", "again") == LINES


def test_a_lost_point_keeps_a_deleted_topic_until_it_is_put_back(tmp_path):
    with single(tmp_path, backup_interval_ms=0, archive_delete_delay_ms=1) as backup:
        topic_id = backup.tiered("deleted")
        backup.run("backup")
        folder = backup.points()[-1].parents[1]
        hidden = shutil.move(folder, tmp_path / "hidden")
        assert "--force" in backup.run("backup", code=ABORTED)
        objects = backup.objects(topic_id, "*.parquet")
        backup.admin.delete_topics(["deleted"])
        assert "only copy" in backup.run("backup", "status", code=1)
        assert "all records are at risk" in backup.run("health", code=1)
        assert "--force" in backup.run("backup", code=ABORTED)
        assert backup.objects(topic_id, "*.parquet") == objects
        shutil.move(hidden, folder)
        backup.run("backup")
        assert backup.restored("deleted", "undeleted") == LINES
