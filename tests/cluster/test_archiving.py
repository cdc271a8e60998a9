"""Real nodes upload to MinIO and to a folder, and delete only their own objects."""

import io
import json
import re
import shutil
from contextlib import contextmanager

import pyarrow.parquet as pq
import pytest
from obstore.store import LocalStore

from millstream import Admin, NewTopic, Producer, TopicPartition
from tests.cluster.embedded_node import EmbeddedNode
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.waiting import wait_until

pytestmark = pytest.mark.slow
LOGS = TopicPartition("logs", 0)
CONFIG = {
    **SEAL_AT_ONCE,
    "cluster.id": "shared",
    "archive.upload.ms": 1,
    "archive.delete.delay.ms": 1,
    "offsets.topic.num.partitions": 1,
}


class Archive:
    """Reads an archive without Millstream's code."""

    def __init__(self, client, settings):
        self._client, self.settings = client, settings

    def find(self, text=""):
        keys = (listed["path"] for listed in self._client.list().collect())
        lasting = (key for key in keys if not re.search(r"probes/|presence/|uploading/", key))
        return sorted(key for key in lasting if text in key)

    def get(self, key):
        return io.BytesIO(self._client.get(key).bytes())

    def lines(self):
        """Return the lines of all Parquet files, including superseded ones."""
        try:
            tables = [pq.read_table(self.get(key)) for key in self.find(".parquet")]
        except FileNotFoundError:
            return None
        return sorted(line for table in tables for line in table["value"].to_pylist())

    def wait_until_holds(self, lines):
        """Wait until the files and one published head have these lines, and no garbage is left."""

        def holds():
            heads = self.find(".head.json")
            try:
                segments = json.load(self.get(heads[1]))["segments"] if len(heads) == 2 else []
            except FileNotFoundError:
                return False
            return (
                sum(segment["record_count"] for segment in segments) == len(lines)
                and len(self.find("/data/")) == 1 + 3 * len(segments)
                and self.lines() == sorted(lines)
            )

        wait_until(holds, lambda: f"the archive has {self.find()}", pause_s=0.1)


@pytest.fixture
def folder(tmp_path):
    (path := tmp_path / "archive").mkdir()
    return Archive(LocalStore(path), {"archive.url": path.as_uri()})


@pytest.fixture
def bucket(s3_bucket, monkeypatch):
    for name, value in s3_bucket.environment.items():
        monkeypatch.setenv(name, value)
    return Archive(s3_bucket.client(), s3_bucket.settings)


class Node(EmbeddedNode):
    admin: Admin

    def create_topic(self):
        self.admin.create_topics([NewTopic("logs", 1, 1, {"local.retention.bytes": "0"})])

    def write(self, *lines):
        with Producer(bootstrap_servers=self.address, linger_ms=10_000) as producer:
            for line in lines:
                producer.send("logs", line)
            producer.flush()

    def wait_for_problem(self, text):
        wait_until(lambda: text in str(self.admin.describe_health()), text, pause_s=0.1)


@contextmanager
def running(path, settings):
    node = Node(path, **CONFIG | settings)
    try:
        node.start()
        with Admin(bootstrap_servers=node.address) as node.admin:
            yield node
    finally:
        node.stop()


@pytest.mark.full
@pytest.mark.parametrize("kind", ["bucket", "folder"])
def test_an_empty_cluster_with_the_same_id_deletes_only_its_own_objects(kind, request, tmp_path):
    archive = request.getfixturevalue(kind)
    with running(tmp_path / "first", archive.settings) as node:
        node.create_topic()
        node.write("secret", "kept")
        archive.wait_until_holds(["secret", "kept"])
        node.admin.delete_records({LOGS: 1})
        archive.wait_until_holds(["kept"])
    before, heads = set(archive.find()), archive.find("/topics/")
    with running(tmp_path / "empty", archive.settings) as node:
        node.create_topic()
        node.write("other")
        wait_until(lambda: archive.find("/topics/") != heads, pause_s=0.1)
        node.admin.delete_topics(["logs"])
        wait_until(lambda: set(archive.find("/data/")) <= before, pause_s=0.1)
    assert set(archive.find()) == before.union(archive.find("/markers/"))


def test_a_wrong_url_and_a_restored_folder_change_nothing_in_an_archive(folder, tmp_path):
    with running(tmp_path / "original", folder.settings) as node:
        node.create_topic()
        node.write("shared")
        folder.wait_until_holds(["shared"])
    shutil.copytree(tmp_path / "original", tmp_path / "restored")

    # This archive even has the same segments, but neither the marker nor the newest head.
    without_marker = shutil.ignore_patterns("markers", "*.head.json")
    path = shutil.copytree(tmp_path / "archive", tmp_path / "wrong", ignore=without_marker)
    wrong = Archive(LocalStore(path), {"archive.url": path.as_uri()})
    before = wrong.find()
    with running(tmp_path / "original", wrong.settings) as node:
        node.write("original")
        wait_until_sealed(node.address, "logs")
        node.wait_for_problem("marker")
    assert wrong.find() == before
    with running(tmp_path / "original", folder.settings):
        folder.wait_until_holds(["shared", "original"])

    before = folder.find()
    with running(tmp_path / "restored", folder.settings) as node:
        node.write("restored")
        wait_until_sealed(node.address, "logs")
        node.wait_for_problem("resume-archiving")
        assert folder.find() == before
        assert "set-aside" in node.admin.resume_archiving(LOGS)
        wait_until(lambda: folder.lines() == ["original", "restored", "shared"], pause_s=0.1)


@pytest.mark.full
@pytest.mark.parametrize("action", ["trim", "delete topic"])
def test_a_running_copy_deletes_nothing_of_the_original(action, folder, tmp_path):
    lines = ["first", "second"]
    with running(tmp_path / "original", folder.settings) as node:
        node.create_topic()
        node.write(*lines)
        folder.wait_until_holds(lines)
        wait_until(lambda: not list((tmp_path / "original").rglob("*.parquet")), pause_s=0.1)
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    before = set(folder.find())

    def presences():
        return list((tmp_path / "archive").glob("*/*/presence/*.json"))

    stale = set(presences())
    # The copy keeps a much shorter grace period.
    settings = folder.settings | {"archive.delete.delay.ms": 2_000}
    with running(tmp_path / "original", settings) as node:
        (own,) = wait_until(lambda: set(presences()) - stale)
        with running(tmp_path / "copy", folder.settings) as copy:
            if action == "trim":
                copy.admin.delete_records({LOGS: 2})
                node.wait_for_problem("resume-archiving")
            else:
                copy.admin.delete_topics(["logs"])
            node.wait_for_problem("ARCHIVE_SHARED")
            copy.wait_for_problem("ARCHIVE_SHARED")
            later = json.loads(own.read_bytes())["sequence"] + 10
            wait_until(lambda: json.loads(own.read_bytes())["sequence"] > later, pause_s=0.1)
            wait_until(lambda: before <= set(folder.find()), pause_s=0.1)
        if action == "trim":
            node.admin.resume_archiving(LOGS)
        node.write("third")
        folder.wait_until_holds([*lines, "third"])
        wait_until(lambda: presences() == [own], pause_s=0.1)
        assert "ARCHIVE_SHARED" not in str(node.admin.describe_health())
