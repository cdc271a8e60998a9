"""``make bench NAME=partitions``: measures the cost of many partitions on a cluster of three
brokers.

For each number in PARTITIONS, a new cluster with three metadata nodes gets that many partitions,
each with three replicas. The table shows:

- the time from the request that creates the topics until every leader has acknowledged a record;
- the resources that the idle cluster then uses, measured for SECONDS;
- the time that one broker needs after kill -9 to rejoin every ISR;
- the time until every leader has acknowledged a record after all brokers were killed together.

For each role, the table shows the process that uses the most resources.
"""

import os
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from millstream import Admin, NewTopic, Producer
from millstream_server.local_cluster import LocalCluster, NodePlan
from tests.cluster.process_status import cpu_seconds, rss_megabytes
from tests.waiting import wait_until
from tools.figures import integer, print_result, progress

_TOPIC_PARTITIONS_MAX = 500
_LIMIT_S = 900.0
_POLL_S = 0.25
# Wait for the recovery points to advance. This starts half a minute after the last record, for at
# most 200 logs per second.
_SETTLE_S, _SETTLED_PER_S = 40, 150
_COLUMNS = (
    ("partitions", "partitions"),
    ("serving_s", "serving, s"),
    ("serving_cpu_s", "CPU until serving, s"),
    ("broker_back_s", "one broker recovers, s"),
    ("all_back_s", "all recover, s"),
    ("broker_rss_mb", "broker, MB"),
    ("controller_rss_mb", "controller, MB"),
    ("broker_idle_percent", "broker idle, %"),
    ("controller_idle_percent", "controller idle, %"),
    ("descriptors", "descriptors"),
    ("scrape_kb", "scrape, kB"),
    ("scrape_ms", "scrape, ms"),
)


class ManyPartitions:
    """One cluster and its figures."""

    def __init__(self, cluster: LocalCluster, partitions: int) -> None:
        self._cluster = cluster
        self._brokers = cluster.plan.with_role("broker")
        self._voters = cluster.plan.with_role("metadata")
        self._partitions = partitions
        self._topics = {
            f"many-{first}": min(_TOPIC_PARTITIONS_MAX, partitions - first)
            for first in range(0, partitions, _TOPIC_PARTITIONS_MAX)
        }

    def measure(self, idle_s: int) -> dict[str, float]:
        """Run all measurements and return the figures."""
        figures: dict[str, float] = {"partitions": self._partitions}
        pids = [self._cluster.pid(node.name) or 0 for node in self._cluster.plan.nodes]
        cpu = sum(map(cpu_seconds, pids))
        figures["serving_s"] = self._create()
        figures["serving_cpu_s"] = round(sum(map(cpu_seconds, pids)) - cpu, 1)
        progress(f"{self._partitions} partitions accept writes after {figures['serving_s']} s")
        self._wait_in_sync()
        figures |= self._rest(idle_s)
        figures["broker_back_s"] = self._kill_one()
        progress(f"one killed broker recovered in {figures['broker_back_s']} s")
        figures["all_back_s"] = self._kill_all()
        progress(f"all brokers, killed together, recovered in {figures['all_back_s']} s")
        return figures

    def _create(self) -> float:
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers) as admin:
            begin = time.monotonic()
            admin.create_topics([NewTopic(name, count) for name, count in self._topics.items()])
            self._write_everywhere()
            return round(time.monotonic() - begin, 2)

    def _write_everywhere(self) -> None:
        """Return once every leader has acknowledged a record."""
        with Producer(
            bootstrap_servers=self._cluster.bootstrap_servers,
            delivery_timeout_ms=int(_LIMIT_S * 1000),
            linger_ms=0,
        ) as producer:
            receipts = [
                producer.send(name, b"here", partition=number)
                for name, count in self._topics.items()
                for number in range(count)
            ]
            for receipt in receipts:
                receipt.result(_LIMIT_S)

    def _kill_one(self) -> float:
        name = self._brokers[0].name
        self._cluster.kill(name)
        wait_until(
            lambda: self._under_replicated() > 0,
            "the killed broker to leave an ISR",
            _POLL_S,
            _LIMIT_S,
        )
        begin = time.monotonic()
        self._cluster.restart(name)
        self._cluster.wait_ready(_LIMIT_S)
        self._wait_in_sync()
        return round(time.monotonic() - begin, 2)

    def _kill_all(self) -> float:
        for node in self._brokers:
            self._cluster.kill(node.name)
        begin = time.monotonic()
        for node in self._brokers:
            self._cluster.restart(node.name)
        self._write_everywhere()
        return round(time.monotonic() - begin, 2)

    # Partition state

    def _wait_in_sync(self) -> None:
        wait_until(lambda: self._under_replicated() == 0, "full ISRs", _POLL_S, _LIMIT_S)

    def _under_replicated(self) -> int:
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers) as admin:
            return sum(
                partition.under_replicated
                for topic in admin.describe_topics(list(self._topics))
                for partition in topic.partitions
            )

    # The idle cluster

    def _rest(self, idle_s: int) -> dict[str, float]:
        time.sleep(_SETTLE_S + self._partitions / _SETTLED_PER_S)
        nodes = {node.name: self._cluster.pid(node.name) or 0 for node in self._cluster.plan.nodes}
        before = {name: cpu_seconds(pid) for name, pid in nodes.items()}
        begin = time.monotonic()
        time.sleep(idle_s)
        elapsed = time.monotonic() - begin
        idle = {
            name: round(100 * (cpu_seconds(pid) - before[name]) / elapsed, 1)
            for name, pid in nodes.items()
        }
        brokers = [node.name for node in self._brokers]
        voters = [node.name for node in self._voters]
        scrapes = [_scrape(node) for node in self._brokers]
        return {
            "broker_rss_mb": round(max(rss_megabytes(nodes[name]) for name in brokers)),
            "controller_rss_mb": round(max(rss_megabytes(nodes[name]) for name in voters)),
            "broker_idle_percent": max(idle[name] for name in brokers),
            "controller_idle_percent": max(idle[name] for name in voters),
            "descriptors": max(len(os.listdir(f"/proc/{nodes[name]}/fd")) for name in brokers),
            "scrape_kb": round(max(size for size, _ in scrapes) / 1000),
            "scrape_ms": round(1000 * max(seconds for _, seconds in scrapes)),
        }


def _scrape(node: NodePlan) -> tuple[int, float]:
    """Scrape a node as Prometheus does, and return the response's bytes and seconds."""
    begin = time.monotonic()
    url = f"http://127.0.0.1:{node.admin_port}/metrics"
    request = urllib.request.Request(url, headers={"Accept-Encoding": "gzip"})
    with urllib.request.urlopen(request, timeout=60) as page:
        size = len(page.read())
    return size, time.monotonic() - begin


def _table(rows: list[dict[str, float]]) -> str:
    cells = [[title for _, title in _COLUMNS]]
    cells += [[f"{row[key]:g}" for key, _ in _COLUMNS] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    return "\n".join(
        "  ".join(cell.rjust(width) for cell, width in zip(line, widths, strict=True))
        for line in cells
    )


def main() -> int:
    idle_s = integer("SECONDS", 20)
    numbers = [int(one) for one in (os.environ.get("PARTITIONS") or "500,2000,10000").split(",")]
    rows = []
    for number in numbers:
        with (
            tempfile.TemporaryDirectory(prefix="millstream-partitions-") as folder,
            LocalCluster.create(Path(folder), coordinators=1) as cluster,
        ):
            cluster.start()
            progress(f"started a cluster for {number} partitions")
            rows.append(ManyPartitions(cluster, number).measure(idle_s))
    print(_table(rows))
    print_result({"partitions": rows})
    return 0


if __name__ == "__main__":
    sys.exit(main())
