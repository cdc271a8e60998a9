"""Real nodes and commands work in a Python that has only what macOS has."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from urllib.request import urlopen

import pytest

from millstream import Consumer, TopicPartition
from millstream_server.local_cluster.readiness import is_ready
from tests.cluster.scraping import samples
from tests.fakes.interfaces import ports_in_a_row
from tests.fakes.macos import FakeMac
from tests.waiting import wait_until

PATIENCE_S = 180
MILLSTREAM = [sys.executable, "-m", "millstream_server.cli"]
PROCESS_METRICS = {
    "process_cpu_seconds_total",
    "process_max_fds",
    "process_open_fds",
    "process_resident_memory_bytes",
    "process_start_time_seconds",
    "process_virtual_memory_bytes",
}
TEST_CLUSTER = """
from millstream import Consumer, Producer
from millstream.testing import Cluster
with Cluster(brokers=3) as cluster:
    servers = cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer:
        producer.send_and_wait("events", b"kept")
    cluster.restart(cluster.kill_leader("events"))
    with Consumer("events", bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        print(consumer.getone().value.decode())
"""


@pytest.fixture
def mac(tmp_path):
    return FakeMac(tmp_path)


class Up:
    """``millstream up`` and its clients on a fake Mac."""

    def __init__(self, mac, folder, port, *options):
        self.address = f"127.0.0.1:{port}"
        self._mac = mac
        self._command = [*MILLSTREAM, "up", "--data", folder, "--port", str(port), *options]

    @contextmanager
    def running(self):
        command = [*self._command, "--format", "jsonl"]
        with subprocess.Popen(command, env=self._mac.environment, stdout=subprocess.PIPE) as up:
            try:
                assert self.address in json.loads(up.stdout.readline())["bootstrapServers"]
                yield up
            finally:
                up.terminate()

    def run(self, *arguments, lines=()):
        done = subprocess.run(
            [*MILLSTREAM, *arguments, "-b", self.address],
            env=self._mac.environment,
            input="".join(f"{line}\n" for line in lines),
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def write_read_and_search(self):
        self.run("produce", "events", lines=["apple", "banana"])
        assert self.read_in_group() == ["apple", "banana"]
        assert "banana" in self.run("search", "events", "nan")
        assert any("search.worker" in one for one in self._mac.commands())

    def read_in_group(self):
        return self.run("consume", "events", "-g", "readers", "-o", "start", "-e").split()

    def check_nothing_was_lost(self):
        self.run("produce", "events", lines=["cherry"])
        everything = self.run("consume", "events", "-o", "start", "-e")
        assert everything.split() == ["apple", "banana", "cherry"]
        with Consumer(bootstrap_servers=self.address, group_id="readers") as consumer:
            assert consumer.committed(TopicPartition("events", 0)) == 2


def admin_port_of(node):
    return int(node["adminAddress"].rpartition(":")[2])


def check_process_metrics(admin_port):
    found = {one.name: one.value for one in samples(admin_port) if one.name in PROCESS_METRICS}
    assert found.keys() == PROCESS_METRICS
    assert 0 < found["process_open_fds"] < found["process_max_fds"] == 10_240
    assert found["process_resident_memory_bytes"] < found["process_virtual_memory_bytes"]


def check_syncs(mac):
    synced = mac.fully_synced()
    segments = {path for path in synced if path.suffix == ".log"}
    assert segments
    assert {path.parent for path in segments} <= synced
    assert any("journal" in str(path) for path in synced)
    assert not mac.weakly_synced()


def has_exited(pid):
    """A zombie counts, because some containers never wait for orphans."""
    with suppress(OSError), open(f"/proc/{pid}/stat") as stat:
        return stat.read().rpartition(") ")[2].startswith("Z")
    return True


@pytest.mark.full
def test_a_single_node_keeps_records_and_offsets_across_a_kill(mac, tmp_path):
    with ports_in_a_row(3) as port:
        admin = f"admin.listener=127.0.0.1:{port + 2}"
        up = Up(mac, tmp_path / "data", port, "-X", admin, "-X", "num.partitions=1")
        with up.running() as process:
            up.write_read_and_search()
            check_process_metrics(port + 2)
            with urlopen(f"http://{up.address}/", timeout=PATIENCE_S) as console:
                assert b"<html" in console.read()
            process.kill()
        with up.running() as process:
            up.check_nothing_was_lost()
    assert process.returncode == 0
    check_syncs(mac)


@pytest.mark.full
def test_three_brokers_restart_after_a_kill_and_exit_with_their_supervisor(mac, tmp_path):
    folder = tmp_path / "data"

    def nodes():
        return json.loads((folder / "cluster.json").read_text())["nodes"]

    with ports_in_a_row(6) as port:
        up = Up(mac, folder, port, "--brokers", "3", "-X", "num.partitions=1")
        with up.running() as process:
            up.write_read_and_search()
            for node in nodes():
                check_process_metrics(admin_port_of(node))
            broker = next(node for node in nodes() if node["address"] == up.address)
            os.kill(broker["pid"], signal.SIGKILL)
            wait_until(
                lambda: broker not in nodes() and is_ready("127.0.0.1", admin_port_of(broker)),
                timeout_s=PATIENCE_S,
            )
            process.kill()
        wait_until(lambda: all(has_exited(node["pid"]) for node in nodes()), timeout_s=PATIENCE_S)
        with up.running() as process:
            up.check_nothing_was_lost()
    assert process.returncode == 0
    check_syncs(mac)


def test_a_test_cluster_restarts_a_killed_broker_on_its_port(mac):
    command = [sys.executable, "-c", TEST_CLUSTER]
    assert subprocess.check_output(command, env=mac.environment, timeout=PATIENCE_S) == b"kept\n"
