"""Measures the cost of further replicas of logs: while they are written, and added afterwards."""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from millstream import Admin, NewTopic, TopicPartition
from millstream_server.local_cluster import LocalCluster
from tests.cluster import scraping
from tests.cluster.process_status import cpu_seconds
from tests.cluster.request_cost.versions import CHECKOUT
from tests.waiting import wait_until
from tools.benchmarks.report import Report
from tools.benchmarks.search.nodes import SEALING_TIMEOUT_S, wait_for_sealing
from tools.benchmarks.search.timing import cpu_seconds_with_workers
from tools.benchmarks.search.workloads import Workload
from tools.figures import progress

_BROKERS = 3
_IDLE_S = 15
_ONE, _THREE, _ADDED = "one replica", "three replicas", "two added replicas"
_RATIOS_MAX = {_THREE: 2, _ADDED: 0.5}
_CPU = "CPU of the brokers and their workers, s"


def measure_replicas(workload: Workload, report: Report) -> None:
    """Load the lines into three brokers with one replica and add two, and then with three."""
    with _running_cluster(workload, replication_factor=1) as cluster:
        send = partial(workload.send_to_millstream, CHECKOUT, _address(cluster))
        _measure(cluster, send, report, _ONE)
        _measure(cluster, partial(_add_replicas, cluster, workload), report, _ADDED)
    with _running_cluster(workload, replication_factor=_BROKERS) as cluster:
        send = partial(workload.send_to_millstream, CHECKOUT, _address(cluster))
        _measure(cluster, send, report, _THREE)
    for column, ratio_max in _RATIOS_MAX.items():
        ratio = report.columns[column][_CPU][0] / report.columns[_ONE][_CPU][0]
        report.at_most(f"CPU, {column} to {_ONE}", ratio, ratio_max)


@contextmanager
def _running_cluster(workload: Workload, replication_factor: int) -> Iterator[LocalCluster]:
    with (
        tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder,
        LocalCluster.create(
            Path(folder), metadata=1, brokers=_BROKERS, coordinators=1, config=workload.settings
        ) as cluster,
    ):
        cluster.start()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics(
                [NewTopic(name, _BROKERS, replication_factor) for name in workload.topics]
            )
            admin.wait_for_topics(workload.topics)
        yield cluster


def _address(cluster: LocalCluster) -> str:
    return cluster.plan.with_role("broker")[0].address


def _add_replicas(cluster: LocalCluster, workload: Workload) -> None:
    partitions = [TopicPartition(name, n) for name in workload.topics for n in range(_BROKERS)]
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.alter_partition_reassignments(dict.fromkeys(partitions, _BROKERS))
        wait_until(
            lambda: not admin.list_partition_reassignments().reassignments,
            "the end of the reassignments",
            1,
            SEALING_TIMEOUT_S,
        )


def _measure(
    cluster: LocalCluster, action: Callable[[], None], report: Report, column: str
) -> None:
    """Add the cost of an action and of the sealing that follows, without that of being idle."""
    progress(f"measuring {column}")
    brokers = cluster.plan.with_role("broker")
    pids = [pid for broker in brokers if (pid := cluster.pid(broker.name))]

    def used_s(of: Callable[[int], float]) -> float:
        return sum(map(of, pids))

    def counted(name: str, **labels: str) -> float:
        return sum(sum(scraping.values(broker.admin_port, name, **labels)) for broker in brokers)

    received = partial(counted, "millstream_replication_bytes_in_total")
    idle_s = used_s(cpu_seconds)
    time.sleep(_IDLE_S)
    idle_share = (used_s(cpu_seconds) - idle_s) / _IDLE_S
    received_bytes = received()
    began_s, brokers_s = time.monotonic(), used_s(cpu_seconds)
    all_s = used_s(cpu_seconds_with_workers)
    action()
    for broker in brokers:
        wait_for_sealing(cluster.plan.folder, broker.admin_port, tail_bytes=0)
    idle_s = idle_share * (time.monotonic() - began_s)
    add = partial(report.add, column=column)
    add(_CPU, used_s(cpu_seconds_with_workers) - all_s - idle_s)
    add("CPU of the brokers alone, s", used_s(cpu_seconds) - brokers_s - idle_s)
    add("received by each follower, MB", (received() - received_bytes) / (_BROKERS - 1) / 1e6)
    for result in ("copied", "rejected", "late"):
        add(f"segments, {result}", counted("millstream_seal_copies_total", result=result))
