"""``make bench NAME=backlog``: measures how consumers of old records affect the latency of new
records.

Fills a topic with MEGABYTES of data. Then measures the latency of single records (RATE per second,
for SECONDS) on another topic of the same brokers, alternately without and with READERS consumers
that read the old records in a loop. These consumers run at the lowest priority, so that the result
reflects the brokers' behavior and not the clients' competition for CPU.
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream_server.local_cluster import LocalCluster
from tests.repository import ROOT
from tools.benchmarks.client_process import run_client
from tools.benchmarks.traffic import bytes_out
from tools.figures import integer, print_result, progress

PARTITIONS = 3
_OLD, _NEW = "old", "new"
_VALUE = b"x" * 1_000
_MB = 1_000_000


def fill(address: str, megabytes: int) -> None:
    """Write the records that will be read as a backlog."""
    with Producer(bootstrap_servers=address, linger_ms=5, batch_size=500_000) as producer:
        for number in range(megabytes):
            producer.send_many(_OLD, [_VALUE] * 1_000, keys=[b"%d" % number] * 1_000)
        producer.flush()


def read_again_and_again(address: str) -> None:
    """Consume the old records in a loop until this process is killed."""
    partitions = [TopicPartition(_OLD, number) for number in range(PARTITIONS)]
    with Consumer(bootstrap_servers=address, auto_offset_reset="earliest") as consumer:
        consumer.assign(partitions)
        while True:
            if not consumer.getmany(timeout_ms=200, max_records=100_000):
                consumer.seek_to_beginning()


def measure(cluster: LocalCluster, readers: int, rate: int, seconds: int) -> dict[str, Any]:
    """Measure the latency of new records, and the throughput of ``readers`` consumers of old
    ones."""
    address = cluster.bootstrap_servers
    with ExitStack() as stack:
        for _ in range(readers):
            command = ["nice", "-n", "19", sys.executable, "-m", __spec__.name, address]
            reader = stack.enter_context(subprocess.Popen(command, cwd=ROOT))
            stack.callback(reader.kill)
        time.sleep(3 if readers else 0)
        before, began = bytes_out(cluster, _OLD), time.monotonic()
        row = run_client(
            "client",
            "latency",
            {"topic": _NEW, "bootstrap": address, "rate": rate, "seconds": seconds, "size": 100},
        )
        read = (bytes_out(cluster, _OLD) - before) / (time.monotonic() - began)
    row["old_mb_per_s"] = round(read / _MB, 1)
    progress(f"{readers} readers of old records: {row}")
    return row


def main() -> int:
    if len(sys.argv) > 1:
        read_again_and_again(sys.argv[1])
    megabytes, readers = integer("MEGABYTES", 1_000), integer("READERS", 1)
    rate, seconds, rounds = integer("RATE", 250), integer("SECONDS", 10), integer("ROUNDS", 3)
    mode = os.environ.get("MODE") or "page_cache"
    quiet, busy = [], []
    with (
        tempfile.TemporaryDirectory(prefix="millstream-backlog-") as folder,
        LocalCluster.create(Path(folder) / "cluster", coordinators=1) as cluster,
    ):
        cluster.start()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            configs = {"flush.mode": mode}
            admin.create_topics(
                [NewTopic(name, PARTITIONS, configs=configs) for name in (_OLD, _NEW)]
            )
            admin.wait_for_topics([_OLD, _NEW])
        fill(cluster.bootstrap_servers, megabytes)
        for _ in range(rounds):
            quiet.append(measure(cluster, 0, rate, seconds))
            busy.append(measure(cluster, readers, rate, seconds))
    result: dict[str, Any] = {"readers": readers, "rate": rate, "flush_mode": mode}
    for key in ("p50_ms", "p99_ms"):
        alone = statistics.median(row[key] for row in quiet)
        beside = statistics.median(row[key] for row in busy)
        result |= {key: alone, f"{key}_beside": beside, f"{key}_ratio": round(beside / alone, 2)}
    result["old_mb_per_s"] = statistics.median(row["old_mb_per_s"] for row in busy)
    print_result(result)
    return 0


if __name__ == "__main__":
    sys.exit(main())
