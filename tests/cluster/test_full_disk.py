"""A full disk rejects appends with a typed error, loses nothing, and recovers when space is
freed."""

import contextlib
import shutil
import subprocess
import time
from base64 import b85encode
from collections.abc import Iterator
from pathlib import Path
from random import Random
from urllib.error import HTTPError
from urllib.request import urlopen

import pyarrow.parquet
import pytest

from millstream import (
    Admin,
    AlertDestination,
    Consumer,
    DiskFullError,
    NewTopic,
    Producer,
    TimedOutError,
    TopicPartition,
)
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.replicated import (
    TOPIC,
    Writer,
    check_nothing_lost,
    partitions,
    sample,
    wait_in_sync,
)
from tests.fakes.webhook import Webhook
from tests.programs import installed
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.waiting import wait_until

DISK_MB = 96
VALUE = b"x" * 50_000


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A separate in-memory file system."""
    folder = tmp_path / "disk"
    with mounted(folder):
        yield folder


@contextlib.contextmanager
def mounted(folder: Path) -> Iterator[None]:
    """A small file system in a folder. Skips the test where that is not allowed."""
    folder.mkdir(parents=True, exist_ok=True)
    mount = installed("mount", "mount")
    command = [mount, "-t", "tmpfs", "-o", f"size={DISK_MB}m", "tmpfs", str(folder)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"needs the right to mount a tmpfs: {done.stderr.strip()}")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", str(folder)], check=True)


def fill(address: str) -> tuple[int, int]:
    """Produce until the disk is full. Returns the number of acknowledged records, and the number of
    records with an unknown outcome."""
    acknowledged = unknown = 0
    with Producer(
        bootstrap_servers=address, delivery_timeout_ms=2000, request_timeout_ms=1000
    ) as producer:
        for _ in range(DISK_MB * 40):
            try:
                producer.send_and_wait("full", VALUE)
                acknowledged += 1
            except TimedOutError:
                unknown += 1  # it waited for a follower whose disk is full, or for a busy machine
            except DiskFullError:
                return acknowledged, unknown
    pytest.fail("the disk never got full")


def count(address: str) -> int:
    part = TopicPartition("full", 0)
    with Consumer(bootstrap_servers=address, auto_offset_reset="earliest") as consumer:
        end = consumer.end_offsets([part])[part]
        consumer.assign([part])
        got = 0
        while got < end:
            got += sum(map(len, consumer.getmany(timeout_ms=10_000).values()))
    return got


def leader_of(address: str) -> int | None:
    with Admin(bootstrap_servers=address) as admin:
        [topic] = admin.describe_topics(["full"])
        return topic.partitions[0].leader_id


def test_a_full_disk(small_disk: Path) -> None:
    filler = small_disk / "filler"
    filler.write_bytes(bytes(16 << 20))
    node = EmbeddedNode(small_disk / "node")
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin:
            admin.create_topics([NewTopic("full", 1)])
        acknowledged, unknown = fill(node.address)
        assert acknowledged > 100
        kept = count(node.address)
        assert acknowledged <= kept <= acknowledged + unknown
        filler.unlink()
        with Producer(bootstrap_servers=node.address, delivery_timeout_ms=40_000) as producer:
            producer.send_and_wait("full", VALUE)
        node.kill()
        node.start()
        assert count(node.address) == kept + 1
    finally:
        node.stop()


def test_the_recommended_rules_notify_although_the_only_disk_is_full(small_disk: Path) -> None:
    node = EmbeddedNode(small_disk / "node", alerts_interval_ms=200)
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin, Webhook() as webhook:
            admin.create_recommended_alerts([], [AlertDestination("", "webhook", webhook.url)])
            wait_until(lambda: admin.describe_alert("disk-space").state == "ok")
            # Another program leaves only half of the reserve, without any earlier warning.
            free_bytes = shutil.disk_usage(small_disk).free
            (small_disk / "filler").write_bytes(bytes(free_bytes - (DISK_MB << 20) // 40))
            group = {"finding": "DISK_REJECTS_WRITES", "node": "1"}
            [sent] = wait_until(lambda: webhook.accepted(rule="disk-space", group=group))
            assert "broker 1 rejects writes" in sent.body["summary"]
    finally:
        node.stop()


def is_stored(folder: Path, text: bytes) -> bool:
    """True if a file may contain the text. A file that changes meanwhile counts as one."""
    try:
        for path in filter(Path.is_file, folder.rglob("*")):
            if ".parquet" in path.name:
                content = repr(pyarrow.parquet.read_table(path).to_pydict()).encode()
            else:
                content = path.read_bytes()
            if text in content:
                return True
    except OSError, ValueError:
        return True
    return False


@pytest.mark.full
def test_a_flood_spares_quiet_topics_and_its_sealed_records_can_be_trimmed(
    small_disk: Path,
) -> None:
    (small_disk / "filler").write_bytes(bytes(83 << 20))
    node, random = EmbeddedNode(small_disk / "node", **SEAL_AT_ONCE), Random(1)
    noisy = TopicPartition("logs.noisy", 0)
    node.start()
    try:
        with (
            Admin(bootstrap_servers=node.address) as admin,
            Producer(bootstrap_servers=node.address) as producer,
        ):

            def findings() -> dict[str, str]:
                return {found.code: found.text for found in admin.describe_health().findings}

            def post(topic: str, lines: bytes) -> str:
                """Return the error, if there is one."""
                try:
                    with urlopen(f"http://{node.address}/v1/lines?topic={topic}", lines):
                        return ""
                except HTTPError as error:
                    return f"{error.code} {error.read().decode()}"

            assert not post(noisy.topic, b"before\npassword=hunter2\nthe next line")
            wait_until_sealed(node.address, noisy.topic)
            for _ in range(20):
                producer.send_and_wait(noisy.topic, random.randbytes(100_000))
            wait_until(lambda: "growing fastest: logs.noisy" in findings().get("DISK_FILLING", ""))
            while not (error := post(noisy.topic, b85encode(random.randbytes(100_000)))):
                pass
            assert error.startswith("503")
            assert "DISK_FULL" in error
            producer.send_and_wait("logs.quiet", b"an error")

            assert is_stored(small_disk / "node", b"hunter2")
            admin.delete_records({noisy: 2})
            wait_until(lambda: not is_stored(small_disk / "node", b"hunter2"), pause_s=0.2)
            with Consumer(bootstrap_servers=node.address, auto_offset_reset="earliest") as consumer:
                consumer.assign([noisy])
                assert next(iter(consumer)).value == b"the next line"
                end = consumer.end_offsets([noisy])[noisy]
            admin.delete_records({noisy: end - 3})
            wait_until(lambda: shutil.disk_usage(small_disk).free > 11_000_000)
            producer.send_and_wait(noisy.topic, b"accepted again")
    finally:
        node.stop()


@pytest.mark.full
@pytest.mark.parametrize("topic", ["logs", "plain"])
def test_a_node_restarts_and_trims_on_a_disk_that_another_program_has_filled(
    small_disk: Path, tmp_path: Path, topic: str
) -> None:
    data, random = small_disk / "data", Random(1)
    node = EmbeddedNode(tmp_path / "node", data_dir=str(data), **SEAL_AT_ONCE)
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin:
            admin.create_topics([NewTopic(topic, 1)])
        with Producer(bootstrap_servers=node.address) as producer:
            for value in (b"hunter2", random.randbytes(300_000)):
                producer.send_and_wait(topic, value)
        if topic == "logs":
            wait_until_sealed(node.address, topic)
        wait_until(lambda: (data / "ballast").stat().st_size > 2_500_000)
        node.kill()
        fill_up(small_disk / "filler")
        node.start()
        fill_up(small_disk / "more")
        assert is_stored(data, b"hunter2")
        with Admin(bootstrap_servers=node.address) as admin:
            admin.delete_records({TopicPartition(topic, 0): 1})
        wait_until(lambda: not is_stored(data, b"hunter2"), pause_s=0.2)
        (small_disk / "filler").unlink()
        wait_until(lambda: (data / "ballast").stat().st_size > 2_500_000)
    finally:
        node.stop()


@pytest.mark.full
def test_leads_leave_a_full_broker_which_comes_back_by_itself(tmp_path: Path) -> None:
    config = {"replica.lag.time.max.ms": "2000"}
    with LocalCluster.create(
        tmp_path / "cluster", metadata=1, brokers=3, coordinators=1, config=config
    ) as cluster:
        data = cluster.node("broker-1").folder / "data"
        full = cluster.node("broker-1").node_id
        with mounted(data):
            cluster.start()
            cluster.wait_ready()
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                admin.create_topics([NewTopic(TOPIC, 6, 3)])
            wait_in_sync(cluster)
            assert full in {one.leader_id for one in partitions(cluster)}
            with Writer(cluster) as writer:
                writer.wait_for_more(100)
                fill_up(data / "filler")
                wait_until(
                    lambda: all(
                        one.leader_id not in (None, full) and full not in one.in_sync_replica_ids
                        for one in partitions(cluster)
                    ),
                    "others lead, without it",
                )
                writer.wait_for_more(200)
                (data / "filler").unlink()
                wait_in_sync(cluster)
                writer.wait_for_more(100)
            check_nothing_lost(cluster, writer)
            cluster.stop()


@pytest.mark.full
def test_where_no_disk_has_room_leads_stay_and_records_can_be_read(tmp_path: Path) -> None:
    with (
        LocalCluster.create(tmp_path / "cluster", metadata=1, brokers=2, coordinators=1) as cluster,
        contextlib.ExitStack() as disks,
    ):
        folders = [cluster.node(f"broker-{n}").folder / "data" for n in (1, 2)]
        for folder in folders:
            disks.enter_context(mounted(folder))
        cluster.start()
        cluster.wait_ready()
        address = cluster.bootstrap_servers
        with Admin(bootstrap_servers=address) as admin:
            admin.create_topics([NewTopic("full", 1, 2)])
        with Producer(bootstrap_servers=address) as producer:
            for _ in range(20):
                producer.send_and_wait("full", VALUE)
        leader_id = leader_of(address)
        # Fill the follower's disk first. While it has free space it would be elected leader, and it
        # could not lead once its disk is full a moment later.
        leads_on = {cluster.node(f"broker-{n}").node_id: n - 1 for n in (1, 2)}
        own = folders[leads_on[leader_id or 0]]
        for folder in sorted(folders, key=own.__eq__):
            fill_up(folder / "filler")
            if folder != own:
                wait_until(
                    lambda: sample(cluster, "metadata-1", "millstream_refusing_disks") == 1,
                    "the controller knows that the follower's disk is full",
                )
        acknowledged = 20 + fill(address)[0]
        end = time.monotonic() + 10  # longer than moving leadership off a full disk takes
        while time.monotonic() < end:
            assert count(address) >= acknowledged
            assert leader_of(address) == leader_id
        for folder in folders:
            (folder / "filler").unlink()
        with Producer(bootstrap_servers=address, delivery_timeout_ms=40_000) as producer:
            producer.send_and_wait("full", VALUE)
        assert count(address) > acknowledged
        cluster.stop()


def fill_up(path: Path) -> None:
    with contextlib.suppress(OSError), open(path, "wb", buffering=0) as filler:
        while filler.write(bytes(4096)):
            pass


def test_a_node_without_room_to_start_says_why(small_disk: Path, tmp_path: Path) -> None:
    node = EmbeddedNode(tmp_path / "node", data_dir=str(small_disk / "data"))
    fill_up(small_disk / "filler")
    with pytest.raises(RuntimeError, match="No space left on device"):
        node.start(timeout_s=60)
