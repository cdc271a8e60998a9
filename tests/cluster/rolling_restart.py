"""Restarts every node of a cluster in turn under load, and records what the clients notice."""

import os
import shutil
import signal
import sys
import threading
import time
from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from millstream import (
    Admin,
    Consumer,
    MillstreamError,
    NewTopic,
    Producer,
    RecordMetadata,
    TopicPartition,
)
from millstream_server.local_cluster import LocalCluster, NodePlan
from millstream_server.local_cluster.readiness import is_ready

TOPIC = "rolling"
PARTITIONS = 12
# A leader election finishes within this time, even on a busy machine.
ELECTION_S = 1.0
# A broker's termination grace period in Kubernetes.
_GRACE_S = 120.0
_READY_S = 1_800.0
_POLL_S = 0.05
_VALUE = b"x" * 10_000
_PADDING = b"." * 1_000


class Load(threading.Thread):
    """A client that writes records at a fixed rate until it is stopped."""

    def __init__(
        self,
        servers: str,
        per_second: int,
        topic: str = TOPIC,
        partition_count: int = PARTITIONS,
        **options: Any,
    ) -> None:
        """``options`` are passed to the producer."""
        super().__init__(daemon=True)
        self._options = {"bootstrap_servers": servers, **options}
        self._topic = topic
        self._partition_count = partition_count
        self._pause_s = 1 / per_second
        self._stopping = threading.Event()
        self.acknowledged: set[int] = set()
        self.failures: list[str] = []
        # The duration of the longest write, in seconds.
        self.longest_s = 0.0

    def run(self) -> None:
        """Write until stopped."""
        number = 0
        with Producer(acks="all", linger_ms=0, **self._options) as producer:
            while not self._stopping.is_set():
                settle = partial(self._settle, number, time.monotonic())
                value = b"%d %b" % (number, _PADDING)
                partition = number % self._partition_count
                producer.produce(self._topic, value, partition=partition, on_delivery=settle)
                producer.poll(self._pause_s)
                number += 1
            producer.flush()

    def _settle(
        self, number: int, began_s: float, error: MillstreamError | None, _: RecordMetadata | None
    ) -> None:
        self.longest_s = max(self.longest_s, time.monotonic() - began_s)
        if error is None:
            self.acknowledged.add(number)
        else:
            self.failures.append(str(error))

    def stop(self) -> None:
        """Stop writing, and wait for all delivery results."""
        self._stopping.set()
        self.join()


class Watch(threading.Thread):
    """Detects partitions that cannot accept writes, and measures for how long."""

    def __init__(self, servers: str) -> None:
        super().__init__(daemon=True)
        self._servers = servers
        self._stopping = threading.Event()
        self._since_s: dict[int, float] = {}
        # For each partition, the longest time that it could not accept writes, in seconds.
        self.short_s: dict[int, float] = defaultdict(float)

    def run(self) -> None:
        """Poll the partitions until stopped."""
        with Admin(bootstrap_servers=self._servers) as admin:
            while not self._stopping.wait(_POLL_S):
                try:
                    [topic] = admin.describe_topics([TOPIC])
                except MillstreamError:
                    continue
                now_s = time.monotonic()
                for one in topic.partitions:
                    if one.leader_id is None or one.under_min_in_sync_replicas:
                        since_s = self._since_s.setdefault(one.partition, now_s)
                        lasted_s = max(self.short_s[one.partition], now_s - since_s)
                        self.short_s[one.partition] = lasted_s
                    else:
                        self._since_s.pop(one.partition, None)

    def stop(self) -> None:
        """Stop polling."""
        self._stopping.set()
        self.join()


@dataclass
class Outcome:
    """The results of a rolling restart."""

    restarted: int = 0
    copied_megabytes: int = 0
    # The partitions that could not accept writes for longer than an election takes.
    below_min_in_sync: int = 0
    longest_below_s: float = 0.0
    longest_write_s: float = 0.0
    acknowledged: int = 0
    failed: int = 0
    lost: int = 0
    # For each node, the time from SIGTERM until it was ready again.
    seconds: dict[str, float] = field(default_factory=dict)

    @property
    def is_good(self) -> bool:
        """Whether the restart was invisible to clients."""
        return (
            self.acknowledged > 0
            and not (self.below_min_in_sync or self.failed or self.lost)
            and self.longest_write_s < 2
        )


def fill(servers: str, megabytes: int) -> None:
    """Write this many megabytes, and wait for the acknowledgements."""
    with Producer(bootstrap_servers=servers, linger_ms=5, batch_size=500_000) as producer:
        for number in range(megabytes):
            producer.send_many(TOPIC, [_VALUE] * 100, partition=number % PARTITIONS)
            if number % 200 == 199:
                print(f"{number + 1} of {megabytes} MB", file=sys.stderr)
        producer.flush()


def restart(cluster: LocalCluster, node: NodePlan, *, keep_disk: bool = False) -> float:
    """Restart a node with SIGTERM, and return the seconds until it is ready. A broker's log
    directory is deleted unless ``keep_disk`` is set. Raises TimeoutError."""
    began_s = time.monotonic()
    pid = cluster.pid(node.name)
    assert pid is not None
    os.kill(pid, signal.SIGTERM)
    while cluster.is_running(node.name):
        if time.monotonic() > began_s + _GRACE_S:
            raise TimeoutError(f"{node.name} did not stop")
        time.sleep(_POLL_S)
    stopped_s = time.monotonic()
    if node.role == "broker" and not keep_disk:
        shutil.rmtree(node.folder / "data" / "log")
    cluster.restart(node.name)
    while not is_ready("127.0.0.1", node.admin_port):
        if not cluster.is_running(node.name) or time.monotonic() > stopped_s + _READY_S:
            raise TimeoutError(f"{node.name} did not become ready")
        time.sleep(_POLL_S)
    ready_s = time.monotonic()
    print(
        f"{node.name}: stopped in {stopped_s - began_s:.1f} s, ready after "
        f"{ready_s - began_s:.1f} s",
        file=sys.stderr,
    )
    return ready_s - began_s


def lost_records(servers: str, load: Load, starts: dict[TopicPartition, int]) -> int:
    """Read from the ``starts`` offsets, and return how many acknowledged records are missing."""
    missing = set(load.acknowledged)
    with Consumer(bootstrap_servers=servers) as consumer:
        ends = consumer.end_offsets(list(starts))
        left = {one for one in starts if ends[one] > starts[one]}
        consumer.assign(list(left))
        for one in left:
            consumer.seek(one, starts[one])
        while left and (batches := consumer.getmany(timeout_ms=30_000)):
            for one, records in batches.items():
                missing.difference_update(int(record.value.split()[0]) for record in records)
                if records and records[-1].offset + 1 >= ends[one]:
                    left.discard(one)
    return len(missing)


def roll(folder: Path, megabytes: int, per_second: int) -> Outcome:
    """Start a cluster, fill it, and restart each of its nodes."""
    outcome = Outcome()
    # As in a real cluster, the next restart waits for as long as this broker needs to catch up.
    config = {"ready.timeout.ms": int(_READY_S * 1000)}
    with LocalCluster.create(folder, config=config) as cluster:
        cluster.start()
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic(TOPIC, partitions=PARTITIONS)])
        fill(servers, megabytes)
        with Consumer(bootstrap_servers=servers) as consumer:
            starts = consumer.end_offsets([TopicPartition(TOPIC, n) for n in range(PARTITIONS)])
        load, watch = Load(servers, per_second), Watch(servers)
        load.start()
        watch.start()
        try:
            for node in cluster.plan.nodes:
                outcome.seconds[node.name] = round(restart(cluster, node), 1)
                outcome.restarted += 1
                outcome.copied_megabytes += megabytes * (node.role == "broker")
                print(f"longest write so far {load.longest_s:.2f} s", file=sys.stderr)
        finally:
            load.stop()
            watch.stop()
        outcome.lost = lost_records(servers, load, starts)
    outcome.below_min_in_sync = sum(one > ELECTION_S for one in watch.short_s.values())
    outcome.longest_below_s = round(max(watch.short_s.values(), default=0.0), 2)
    outcome.longest_write_s = round(load.longest_s, 2)
    outcome.acknowledged, outcome.failed = len(load.acknowledged), len(load.failures)
    return outcome
