"""``make bench NAME=idle``: measures the CPU and memory of an idle embedded node, of the demo's
cluster, and of a broker with idle clients.

Each is measured for SECONDS, after five seconds of settling. CLIENTS is the number of clients.

The result also has the CPU time that each process had used when the node or cluster became ready.
"""

import asyncio
import contextlib
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from millstream import AsyncProducer
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.process_status import cpu_seconds, rss_megabytes
from tools.figures import integer, print_result, progress

_SETTLE_S = 5


def watch(pids: Mapping[str, int], seconds: int) -> dict[str, dict[str, float]]:
    """CPU (percent of one core) and memory of processes over a while."""
    time.sleep(_SETTLE_S)
    before = {name: cpu_seconds(pid) for name, pid in pids.items()}
    begin = time.monotonic()
    time.sleep(seconds)
    elapsed = time.monotonic() - begin
    return {
        name: {
            "cpu_percent": round(100 * (cpu_seconds(pid) - before[name]) / elapsed, 2),
            "rss_mb": round(rss_megabytes(pid), 1),
        }
        for name, pid in pids.items()
    }


async def watch_with_clients(
    pid: int, address: str, clients: int, seconds: int
) -> dict[str, float]:
    """Measure a broker that has ``clients`` idle producers connected."""
    async with contextlib.AsyncExitStack() as stack:
        for _ in range(clients):
            await stack.enter_async_context(AsyncProducer(bootstrap_servers=address))
        return (await asyncio.to_thread(watch, {"broker": pid}, seconds))["broker"]


def main() -> int:
    seconds = integer("SECONDS", 20)
    clients = integer("CLIENTS", 1_000)
    with tempfile.TemporaryDirectory(prefix="millstream-idle-") as folder:
        node = EmbeddedNode(Path(folder) / "embedded")
        node.start()
        start_cpu_s = {"embedded": cpu_seconds(node.pid)}
        progress(f"watching the embedded node for {seconds} s")
        embedded = watch({"embedded": node.pid}, seconds)["embedded"]
        node.stop()
        with LocalCluster.create(Path(folder) / "cluster") as cluster:
            cluster.start()
            pids = {each.name: cluster.pid(each.name) or 0 for each in cluster.plan.nodes}
            start_cpu_s |= {name: cpu_seconds(pid) for name, pid in pids.items()}
            progress(f"watching a cluster of {len(pids)} processes for {seconds} s")
            processes = watch(pids, seconds)
            progress(f"watching a broker with {clients} clients for {seconds} s")
            broker = cluster.plan.with_role("broker")[0]
            with_clients = asyncio.run(
                watch_with_clients(pids[broker.name], broker.address, clients, seconds)
            )
    total = round(sum(each["cpu_percent"] for each in processes.values()), 2)
    print_result(
        {"embedded": embedded, "cluster_cpu_percent": total, "cluster": processes}
        | {"broker_without_clients": processes[broker.name], "broker_with_clients": with_clients}
        | {"start_cpu_s": start_cpu_s, "clients": clients, "seconds": seconds}
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
