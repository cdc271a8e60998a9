"""``make bench NAME=compaction``: measures compaction throughput and its effect on latency.

Each round writes MEGABYTES of records with KEYS distinct keys to a compacted topic. It measures the
latency of single records (RATE per second, for SECONDS) on another topic of the same brokers,
before and during compaction. ``mb_per_s_alone`` is the compaction throughput without other
traffic.
"""

import random
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic, Producer
from millstream_server.local_cluster import LocalCluster
from tools.benchmarks.client_process import run_client
from tools.benchmarks.traffic import metric_sum
from tools.figures import integer, print_result, progress

_STATE, _NEW = "state", "new"
_BYTES = "millstream_log_compacted_bytes_total"
_MB = 1_000_000
_IDLE_S = 2.0


def fill(address: str, megabytes: int, keys: int) -> None:
    """Write records of random keys, 100 bytes each."""
    names = [b"key-%d" % number for number in range(keys)]
    with Producer(bootstrap_servers=address, linger_ms=5) as producer:
        for _ in range(megabytes * 10):
            chosen = random.choices(names, k=1_000)
            producer.send_many(_STATE, [b"x" * 90] * 1_000, keys=chosen)
        producer.flush()


def latency(cluster: LocalCluster, rate: int, seconds: int) -> dict[str, Any]:
    """Measure the latency of new records, and the compaction throughput during that time."""
    before, began_s = metric_sum(cluster, _BYTES), time.monotonic()
    row = run_client(
        "client",
        "latency",
        {
            "topic": _NEW,
            "bootstrap": cluster.bootstrap_servers,
            "rate": rate,
            "seconds": seconds,
            "size": 100,
        },
    )
    done = metric_sum(cluster, _BYTES) - before
    row["compacted_mb_per_s"] = round(done / _MB / (time.monotonic() - began_s), 1)
    progress(str(row))
    return row


def compact_alone(cluster: LocalCluster) -> float:
    """Wait until nothing is left to compact, and return the throughput in MB/s."""
    began_s = ended_s = time.monotonic()
    before = done = metric_sum(cluster, _BYTES)
    while time.monotonic() - ended_s < _IDLE_S:
        time.sleep(0.2)
        now = metric_sum(cluster, _BYTES)
        if now > done:
            done, ended_s = now, time.monotonic()
    return (done - before) / _MB / max(ended_s - began_s, 0.2)


def main() -> int:
    megabytes, keys = integer("MEGABYTES", 200), integer("KEYS", 50_000)
    rate, seconds, rounds = integer("RATE", 250), integer("SECONDS", 10), integer("ROUNDS", 3)
    quiet, busy, alone = [], [], []
    with (
        tempfile.TemporaryDirectory(prefix="millstream-compaction-") as folder,
        LocalCluster.create(
            Path(folder) / "cluster", coordinators=1, config={"log.cleaner.backoff.ms": "500"}
        ) as cluster,
    ):
        cluster.start()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            state = {"cleanup.policy": "compact", "segment.bytes": str(16 * 1024 * 1024)}
            admin.create_topics([NewTopic(_STATE, 3, configs=state), NewTopic(_NEW, 3)])
            admin.wait_for_topics([_STATE, _NEW])
        for _ in range(rounds):
            quiet.append(latency(cluster, rate, seconds))
            fill(cluster.bootstrap_servers, megabytes, keys)
            busy.append(latency(cluster, rate, seconds))
            alone.append(compact_alone(cluster))
    result: dict[str, Any] = {"megabytes": megabytes, "keys": keys, "rate": rate}
    for key in ("p50_ms", "p99_ms"):
        before = statistics.median(row[key] for row in quiet)
        beside = statistics.median(row[key] for row in busy)
        result |= {key: before, f"{key}_beside": beside, f"{key}_ratio": round(beside / before, 2)}
    result["mb_per_s_beside"] = statistics.median(row["compacted_mb_per_s"] for row in busy)
    result["mb_per_s_alone"] = round(statistics.median(alone), 1)
    print_result(result)
    return 0


if __name__ == "__main__":
    sys.exit(main())
