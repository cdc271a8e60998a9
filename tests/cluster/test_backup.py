"""Backups as in docs/operating/backups.md: copying stopped nodes' folders, and exporting topics."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from millstream import Consumer, Producer
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import wait_until

pytestmark = pytest.mark.full


def millstream(servers: str, *arguments: str, stdin: bytes = b"") -> bytes:
    """Run a command, and return its stdout."""
    return subprocess.run(
        [sys.executable, "-m", "millstream_server.cli", *arguments],
        input=stdin,
        env={**os.environ, "MILLSTREAM_BOOTSTRAP_SERVERS": servers},
        stdout=subprocess.PIPE,
        check=True,
        timeout=120,
    ).stdout


def read_as_group(servers: str, count: int) -> list[bytes | None]:
    """Read and commit the next records of the group "readers"."""
    with Consumer(
        "logs", bootstrap_servers=servers, group_id="readers", auto_offset_reset="earliest"
    ) as consumer:
        found: list[bytes | None] = []
        while len(found) < count:
            found += [record.value for record in consumer.consume(count - len(found), 10)]
        consumer.commit()
    return found


@pytest.mark.parametrize("brokers", [0, 3], ids=["one process", "a cluster"])
def test_folders_copied_while_everything_is_stopped_are_a_backup(
    tmp_path: Path, brokers: int
) -> None:
    data, backup = tmp_path / "data", tmp_path / "backup"

    def start() -> EmbeddedNode | LocalCluster:
        if not brokers:
            node = EmbeddedNode(data)
            node.start()
            return node
        ids = "0" * 32
        cluster = LocalCluster.create(data, brokers=brokers, coordinators=1, cluster_id=ids)
        cluster.start()
        return cluster

    def servers(running: EmbeddedNode | LocalCluster) -> str:
        return running.address if isinstance(running, EmbeddedNode) else running.bootstrap_servers

    def write(running: EmbeddedNode | LocalCluster, numbers: range) -> None:
        with Producer(bootstrap_servers=servers(running)) as producer:
            for number in numbers:
                producer.send_and_wait("logs", b"%d" % number, partition=0)

    running = start()
    millstream(servers(running), "topic", "create", "logs")
    write(running, range(20))
    assert read_as_group(servers(running), 5) == [b"%d" % n for n in range(5)]
    running.stop()
    shutil.copytree(data, backup)

    running = start()
    write(running, range(100, 110))
    running.stop()
    shutil.rmtree(data)
    shutil.copytree(backup, data)

    running = start()
    try:
        write(running, range(20, 25))
        assert read_as_group(servers(running), 20) == [b"%d" % n for n in range(5, 25)]
    finally:
        running.stop()


def test_a_topic_is_saved_and_restored_while_everything_runs(tmp_path: Path) -> None:
    old, new = EmbeddedNode(tmp_path / "old"), EmbeddedNode(tmp_path / "new")
    old.start()
    new.start()
    try:
        with Producer(bootstrap_servers=old.address) as producer:
            millstream(old.address, "topic", "create", "logs", "-p", "3", "-c", "retention.ms=-1")
            for number in range(300):
                producer.send(
                    "logs",
                    value=None if number % 9 == 0 else b"\xff%d" % number,
                    key=b"k%d" % (number % 7) if number % 5 else None,
                    headers=[("n", b"%d" % number)],
                    timestamp_ms=1_700_000_000_000 + number,
                )
        saved = millstream(old.address, "consume", "logs", "-o", "start", "-e", "--format", "jsonl")
        millstream(new.address, "topic", "create", "logs", "-p", "3", "-c", "retention.ms=-1")
        millstream(new.address, "produce", "logs", "-J", stdin=saved)
        again = millstream(new.address, "consume", "logs", "-o", "start", "-e", "--format", "jsonl")

        def records(text: bytes) -> list[dict[str, object]]:
            rows = [json.loads(line) for line in text.splitlines()]
            return sorted(rows, key=lambda row: (row["partition"], row["offset"]))

        assert len(records(saved)) == 300
        assert records(again) == records(saved)
        wait_until(lambda: old.stop() and new.stop(), "stopped")
    finally:
        old.kill()
        new.kill()
