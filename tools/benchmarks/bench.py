"""``make bench NAME=throughput``: measures throughput, CPU and latency of the public API on a local
cluster.

Variables:

- RECORDS: the number of 100 B records. Runs with 1 KiB records use a fifth as many.
- REPEAT: the number of runs. Medians are printed.
- SECONDS and RATES: the duration of the latency runs, and their rates in records per second.
- MODES: the flush modes.
- REPLICAS: the replication factor of every topic.
- BARE: 0 skips the bare path.

Each run is followed by a run of the bare path (see ``bare_path``), so that noise affects both. The
ratios are Millstream's median divided by the bare path's. If the machine is too slow for the rate
of a latency row, Millstream's producer puts several records into a request (``request_bytes``) and
the bare path's does not. Their CPU times per record are then not comparable.

Rows of the Go SDK are compared with those of the Python SDK instead (``ratio_to_python_…``).
"""

import itertools
import os
import statistics
import sys
import tempfile
import time
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.process_status import cpu_seconds
from tests.sdks.languages import build, missing
from tools.benchmarks.bare_node import NODES
from tools.benchmarks.bare_path import BarePath
from tools.benchmarks.client import LATENCY_WARM_S
from tools.benchmarks.client_process import run_client
from tools.benchmarks.go_client import COUNTERPARTS, GO_CONSUME, run_go
from tools.benchmarks.traffic import Traffic, traffic_of
from tools.figures import integer, print_result, progress

PARTITIONS = 3
PRODUCE = ("produce-receipts", "produce-callbacks", "produce-many")
CONSUME = ("consume-getmany", "consume-iterate")


def broker_cpu(cluster: LocalCluster) -> float:
    """Return the CPU seconds that all brokers have used so far."""
    return sum(
        cpu_seconds(cluster.pid(node.name) or 0) for node in cluster.plan.with_role("broker")
    )


class Bench:
    """Runs workloads against a cluster and collects the result rows."""

    def __init__(
        self, cluster: LocalCluster, replicas: int, token_file: Path | None = None
    ) -> None:
        """Only the workloads of the Python SDK can use a ``token_file``."""
        self._credentials: dict[str, Any] = {"token_file": str(token_file)} if token_file else {}
        self._cluster = cluster
        self._replicas = replicas
        # The traffic of the last produce run, which the next consume run reads.
        self._produced = Traffic()
        self._topic = ""
        self._unread = False
        self._numbers = itertools.count()
        self.rows: list[dict[str, Any]] = []

    def topic(self, name: str, mode: str) -> str:
        """Create a topic with one partition led by each broker, and wait until it is usable."""
        configs = {"flush.mode": mode}
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers, **self._credentials) as admin:
            admin.create_topics([NewTopic(name, PARTITIONS, self._replicas, configs)])
            admin.wait_for_topics([name])
        return name

    def measure(
        self, workload: str, mode: str, repeat: int, bare: BarePath | None, **parameters: Any
    ) -> None:
        """Run a workload ``repeat`` times, each time also on the bare path; keep the medians."""
        runs, floors = [], []
        for _ in range(repeat):
            runs.append(self.run(workload, mode, **parameters))
            if bare is not None and workload not in COUNTERPARTS:
                floors.append(_run_bare(bare, workload, self._produced, parameters))
        row = {"system": "millstream", "client": workload, "workload": _name(parameters)}
        ours, floor = medians(runs), medians(floors)
        row |= {"flush_mode": mode, **ours, **_compare(ours, floor)}
        self.rows.append(row | self._beside_python(row) if workload in COUNTERPARTS else row)
        progress("  ".join(f"{key}={value}" for key, value in self.rows[-1].items()))

    def run(self, workload: str, mode: str, **parameters: Any) -> dict[str, Any]:
        """Run a workload once. A consume workload reads the topic that was produced to last."""
        if workload not in (*CONSUME, GO_CONSUME):
            self._topic, self._unread = self.topic(f"bench-{next(self._numbers)}", mode), True
            run, self._produced = self._run(workload, **parameters)
            return run
        if self._unread:
            # Brokers throttle readers of old records for a second after new records arrive. Without
            # this unmeasured run, that would penalize the first client.
            self._run(workload, **parameters)
            time.sleep(1)
            self._unread = False
        return self._run(workload, **parameters)[0]

    def _beside_python(self, go: dict[str, Any]) -> dict[str, Any]:
        """The figures of a Go row divided by those of the last Python row of its kind."""
        client = COUNTERPARTS[go["client"]]
        python = next(row for row in reversed(self.rows) if row["client"] == client)
        keys = ("records_per_second", "client_cpu_us_per_record")
        return {f"ratio_to_python_{key}": round(go[key] / python[key], 2) for key in keys}

    def _run(self, workload: str, **parameters: Any) -> tuple[dict[str, Any], Traffic]:
        given = {**parameters, "topic": self._topic, "bootstrap": self._cluster.bootstrap_servers}
        given |= self._credentials
        counted, before = traffic_of(self._cluster), broker_cpu(self._cluster)
        in_go = workload in COUNTERPARTS
        run = run_go(workload, given) if in_go else run_client("client", workload, given)
        cpu = broker_cpu(self._cluster) - before
        traffic = traffic_of(self._cluster).since(counted)
        run["broker_cpu_us_per_record"] = round(cpu / _records(parameters) * 1e6, 2)
        if traffic.requests:
            run["messages_per_request"] = round(traffic.messages / traffic.requests, 1)
            run["request_bytes"] = round(traffic.bytes_in / traffic.requests)
        return run, traffic


def _name(parameters: dict[str, Any]) -> str:
    rate = f" at {parameters['rate']}/s" if "rate" in parameters else ""
    return f"{parameters['size']} B{rate}"


def _records(parameters: dict[str, Any]) -> int:
    """Return the number of records that a workload sends or reads, including the warm-up."""
    if "records" in parameters:
        return int(parameters["records"])
    return int(parameters["rate"] * (parameters["seconds"] + LATENCY_WARM_S))


def _run_bare(
    bare: BarePath, workload: str, traffic: Traffic, parameters: dict[str, Any]
) -> dict[str, Any]:
    if workload == "latency":
        return bare.latency(parameters["rate"], parameters["seconds"], LATENCY_WARM_S, traffic)
    if workload in CONSUME:
        return bare.consume(parameters["records"], traffic)
    return bare.produce(parameters["records"], traffic)


def medians(runs: list[dict[str, Any]]) -> dict[str, Any]:
    if not runs:
        return {}
    return {key: round(statistics.median(run[key] for run in runs), 3) for key in runs[0]}


def _compare(ours: dict[str, Any], bare: dict[str, Any]) -> dict[str, Any]:
    """Return the bare path's figures, and Millstream's figures divided by them."""
    row = {f"bare_{key}": value for key, value in bare.items()}
    for key, value in bare.items():
        row[f"ratio_{key}"] = round(ours[key] / value, 2) if value else None
    return row


def main() -> int:
    records = integer("RECORDS", 300_000)
    repeat = integer("REPEAT", 1)
    seconds = integer("SECONDS", 10)
    replicas = integer("REPLICAS", 3)
    modes = (os.environ.get("MODES") or "fsync,page_cache").split(",")
    rates = [int(rate) for rate in (os.environ.get("RATES") or "1000,250").split(",")]
    with_bare = integer("BARE", 1) and replicas == NODES
    if no_go := missing("go"):
        progress(f"skipping the Go SDK: {no_go}")
    else:
        # Build now, so that no row includes the brokers' CPU time during the build.
        build("go", "bench")
    begin = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
        progress("starting 3 metadata nodes, 3 brokers, 1 coordinator")
        with LocalCluster.create(Path(folder) / "cluster", coordinators=1) as cluster:
            cluster.start()
            bench = Bench(cluster, replicas)
            for mode in modes:
                path = Path(folder) / f"bare-{mode}"
                with BarePath(path, mode) if with_bare else nullcontext() as bare:
                    workloads = PRODUCE + CONSUME if mode == modes[-1] else PRODUCE
                    # Go reads first, so that it gets the topic that Python has read.
                    in_go = [go for go, python in COUNTERPARTS.items() if python in workloads]
                    for size, count in ((100, records), (1024, records // 5)):
                        for workload in workloads if no_go else (*workloads, *in_go):
                            bench.measure(workload, mode, repeat, bare, size=size, records=count)
                    for rate in rates:
                        bench.measure(
                            "latency", mode, repeat, bare, size=100, rate=rate, seconds=seconds
                        )
    seconds_all = round(time.monotonic() - begin, 1)
    print_result(
        {
            "records": records,
            "repeat": repeat,
            "replicas": replicas,
            "rows": bench.rows,
            "seconds": seconds_all,
        }
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
