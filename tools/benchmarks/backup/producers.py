"""Compares a producer's latency during a backup with its latency just before.

The backlog is in a topic that is not sealed, so the backup must read and compress all of it.
"""

import asyncio
import statistics
import time
from collections import defaultdict

from millstream import AsyncProducer
from tools.benchmarks.archive.reads import load
from tools.benchmarks.archive.servers import Servers, create_topic, in_own_process
from tools.benchmarks.backup.commands import millstream
from tools.benchmarks.report import Report
from tools.benchmarks.search.latency import RATE, send_paced
from tools.benchmarks.search.lines import count_in

_BACKLOG, _PACED = "backlog", "paced"
_USUAL_S = 5
_RATIO_MAX = 2


def measure_producers(megabytes: int, repeat: int, servers: Servers, report: Report) -> None:
    """Add the p99 during both kinds of backup, and its ratio to the usual p99."""
    kinds = {"continuous": [], "separate": [(servers.folder.parent / "backup").as_uri()]}
    runs = defaultdict(list)
    servers.yield_processors()
    with servers.node(backup_interval_ms=0) as node:
        for topic in (_BACKLOG, _PACED):
            create_topic(node.address, topic, {})
        for _ in range(repeat):
            in_own_process(load, node.address, _BACKLOG, count_in(megabytes))
            for kind, words in kinds.items():
                runs[kind].append(in_own_process(_phase, node.address, words))
    for kind, phases in runs.items():
        usual_ms, during_ms, durations_s = zip(*phases, strict=True)
        report.add(f"{kind} backup, MB/s", *(megabytes / seconds for seconds in durations_s))
        report.add(f"producer's p99 before a {kind} backup, ms", *usual_ms)
        report.add(f"producer's p99 during a {kind} backup, ms", *during_ms)
        ratio = statistics.median(during_ms) / statistics.median(usual_ms)
        report.at_most(f"producer's p99 during a {kind} backup, times its usual", ratio, _RATIO_MAX)


def _phase(address: str, words: list[str]) -> tuple[float, float, float]:
    """Return the p99 before and during a backup in milliseconds, and its duration in seconds."""

    async def measure() -> tuple[float, float, float]:
        async with AsyncProducer(bootstrap_servers=address, linger_ms=0) as producer:
            await send_paced(producer, _PACED, RATE)
            usual_s = await send_paced(producer, _PACED, _USUAL_S * RATE)
            during_s, begin_s = [], time.perf_counter()
            command = asyncio.to_thread(millstream, "backup", *words, "-b", address)
            backup = asyncio.create_task(command)
            while not backup.done():
                during_s += await send_paced(producer, _PACED, RATE // 5)
            await backup
            return _p99_ms(usual_s), _p99_ms(during_s), time.perf_counter() - begin_s

    return asyncio.run(measure())


def _p99_ms(latencies_s: list[float]) -> float:
    return 1000 * statistics.quantiles(latencies_s, n=100)[98]
