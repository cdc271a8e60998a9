"""Compares a producer's latency during a backup with its latency just before.

The backlog is in a topic that is not sealed, so the backup must read and compress all of it. As a
control, ``tar`` compresses the same lines without the node. It shows how much any such work delays
a producer on this machine.
"""

import asyncio
import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial

from millstream import AsyncProducer
from tools.benchmarks.archive.commands import millstream, run
from tools.benchmarks.archive.reads import load
from tools.benchmarks.archive.servers import Servers, create_topic, in_own_process
from tools.benchmarks.report import Report
from tools.benchmarks.search.latency import RATE, send_paced
from tools.benchmarks.search.lines import Lines, count_in

_BACKLOG, _PACED = "backlog", "paced"
_CONTROL = "run of tar"
_USUAL_S = 5
_RATIO_MAX = 2


def measure_producers(megabytes: int, repeat: int, servers: Servers, report: Report) -> None:
    """Add the p99 during both kinds of backup, and its ratio to the usual p99."""
    folder = servers.folder.parent
    with (folder / "lines").open("wb") as file:
        file.writelines(value + b"\n" for _, value in Lines(count_in(megabytes)))
    runs = defaultdict(list)
    servers.yield_processors()
    with servers.node(backup_interval_ms=0) as node:
        kinds = {
            "continuous backup": partial(millstream, "backup", "-b", node.address),
            "separate backup": partial(
                millstream, "backup", (folder / "backup").as_uri(), "-b", node.address
            ),
            _CONTROL: partial(run, "tar", "czf", f"{folder}/lines.tgz", "-C", str(folder), "lines"),
        }
        for topic in (_BACKLOG, _PACED):
            create_topic(node.address, topic, {})
        for _ in range(repeat):
            in_own_process(load, node.address, _BACKLOG, count_in(megabytes))
            for kind, command in kinds.items():
                runs[kind].append(in_own_process(_phase, node.address, command))
    for kind, phases in runs.items():
        usual_ms, during_ms, durations_s = zip(*phases, strict=True)
        report.add(f"{kind}, MB/s", *(megabytes / seconds for seconds in durations_s))
        report.add(f"producer's p99 before a {kind}, ms", *usual_ms)
        report.add(f"producer's p99 during a {kind}, ms", *during_ms)
        ratio = statistics.median(during_ms) / statistics.median(usual_ms)
        name = f"producer's p99 during a {kind}, times its usual"
        if kind == _CONTROL:
            report.add(name, ratio)
        else:
            report.at_most(name, ratio, _RATIO_MAX)


def _phase(address: str, command: Callable[[], None]) -> tuple[float, float, float]:
    """Return the p99 before and during a backup in milliseconds, and its duration in seconds."""

    async def measure() -> tuple[float, float, float]:
        async with AsyncProducer(bootstrap_servers=address, linger_ms=0) as producer:
            await send_paced(producer, _PACED, RATE)
            usual_s = await send_paced(producer, _PACED, _USUAL_S * RATE)
            during_s, begin_s = [], time.perf_counter()
            backup = asyncio.create_task(asyncio.to_thread(command))
            while not backup.done():
                during_s += await send_paced(producer, _PACED, RATE // 5)
            await backup
            return _p99_ms(usual_s), _p99_ms(during_s), time.perf_counter() - begin_s

    return asyncio.run(measure())


def _p99_ms(latencies_s: list[float]) -> float:
    return 1000 * statistics.quantiles(latencies_s, n=100)[98]
