"""``make campaign NAME=kafka-failover``: kills leaders and coordinators while Kafka clients are
running.

For each client, ROUNDS times, a partition's leader and then the group's coordinator are killed with
``kill -9``. The exit code is 1 if any record failed, or was lost, duplicated or reordered. The
result also shows the longest times without an acknowledgement, a record or a commit, in
milliseconds.

ONLY selects the clients. LIBRDKAFKA passes additional settings to confluent-kafka, as ``key=value
key=value``.
"""

import logging
import os
import random
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic
from millstream_server.local_cluster import LocalCluster
from tests.kafka.traffic import CLIENTS, PARTITIONS, Traffic
from tests.waiting import wait_until
from tools.benchmarks.failover import spread
from tools.figures import integer, print_result, progress

_REPLICAS = 3
_LIMIT_S = 90
# How long traffic must flow before and after each kill.
_FLOW_S = 2
_FAULTS = ("failed", "lost", "duplicated", "out_of_order")


class Run:
    """One client on a cluster."""

    def __init__(self, cluster: LocalCluster, admin: Admin, client: str) -> None:
        self._cluster = cluster
        self._admin = admin
        self._name = client
        self._traffic = Traffic(cluster.kafka_bootstrap, client)
        self._clients: list[Future[None]] = []
        self._gaps: dict[str, list[float]] = defaultdict(list)

    def measure(self, rounds: int, settings: dict[str, str]) -> dict[str, Any]:
        """Run the rounds and return the results. Raises TimeoutError if traffic does not resume."""
        name, traffic = self._name, self._traffic
        self._admin.create_topics(
            [NewTopic(name, PARTITIONS, _REPLICAS, {"min.insync.replicas": 2})]
        )
        self._admin.wait_for_topics([name])
        with ThreadPoolExecutor() as threads:
            self._clients = [threads.submit(run, traffic, settings) for run in CLIENTS[name]]
            try:
                for _ in range(rounds):
                    self._kill("leader", self._leader)
                    self._kill("coordinator", self._coordinator)
                traffic.stop_sending.set()
                self._until(self._clients[0].done)
                with suppress(TimeoutError):
                    self._until(lambda: not traffic.lost())
            finally:
                traffic.stop_sending.set()
                traffic.stop_reading.set()
        return {**traffic.counts(), **{kind: spread(gaps) for kind, gaps in self._gaps.items()}}

    def _kill(self, role: str, find: Callable[[], int]) -> None:
        self._until(self._all_in_sync)
        self._let_flow()
        # The gap depends on the timing of the kill relative to the client's timers.
        time.sleep(random.random())
        victim = self._cluster.node_by_id(find()).name
        killed_s = time.monotonic()
        self._cluster.kill(victim)
        self._let_flow()
        gaps = self._traffic.gaps_ms(killed_s)
        for kind, gap in gaps.items():
            self._gaps[f"{role}_killed_{kind}_gap_ms"].append(gap)
        shown = ", ".join(f"{kind} {gap:.0f} ms" for kind, gap in gaps.items())
        progress(f"{self._name}, {role} killed: {shown}")
        self._cluster.restart(victim)
        self._cluster.wait_ready()

    def _leader(self) -> int:
        return self._admin.describe_topics([self._name])[0].partitions[0].leader_id

    def _coordinator(self) -> int:
        return self._admin.describe_groups([self._name])[0].coordinator.node_id

    def _all_in_sync(self) -> bool:
        topics = self._admin.list_topics(include_internal=True)
        return all(
            len(one.in_sync_replica_ids) == _REPLICAS
            for topic in topics
            for one in topic.partitions
        )

    def _let_flow(self) -> None:
        later_s = time.monotonic() + _FLOW_S
        self._until(lambda: self._traffic.flows_after(later_s))

    def _until(self, condition: Callable[[], bool]) -> None:
        def check() -> bool:
            for client in self._clients:
                if client.done():
                    client.result()
            return condition()

        wait_until(check, f"progress of {self._name}", timeout_s=_LIMIT_S)


def main() -> int:
    # aiokafka's messages about lost connections are expected.
    logging.getLogger("aiokafka").setLevel(logging.CRITICAL)
    rounds = integer("ROUNDS", 5)
    settings = dict(pair.split("=", 1) for pair in os.environ.get("LIBRDKAFKA", "").split())
    chosen = (os.environ.get("ONLY") or ",".join(CLIENTS)).split(",")
    if unknown := set(chosen) - set(CLIENTS):
        progress(f"ONLY: unknown {', '.join(unknown)}; known: {', '.join(CLIENTS)}")
        return 2
    with (
        tempfile.TemporaryDirectory(prefix="millstream-kafka-failover-") as folder,
        LocalCluster.create(Path(folder)) as cluster,
    ):
        cluster.start()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            results = {name: Run(cluster, admin, name).measure(rounds, settings) for name in chosen}
    print_result({"rounds": rounds, "librdkafka": settings, **results})
    return int(any(result[fault] for result in results.values() for fault in _FAULTS))


if __name__ == "__main__":
    sys.exit(main())
