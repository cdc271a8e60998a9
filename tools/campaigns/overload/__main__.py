"""``make overload``: runs nodes at ten times their maximum load.

New nodes are started for each workload (ONLY) and each cluster size (NODES). First, SENDERS senders
send as fast as the nodes respond, which gives the peak throughput. Then ten times as many senders
run for SECONDS, each offering the rate that one sender reached at the peak. Meanwhile a light
client sends ten requests per second of the same kind, and two group members must keep their
sessions. The peak is measured again afterwards, and throughput is compared with the mean of both
measurements. On a shared machine, equal phases differ by a third, so this comparison is the median
of REPEAT rounds (3). All other checks cover every round.

librdkafka would absorb any rate in large batches, so it has no peak. It runs as 100 producers with
200 lines per second each. Syslog has no responses, so its light client uses plain HTTP.

Two more workloads measure the memory of a single node. ``rejections`` sends REQUESTS rejected
requests of each kind to each port. ``large-exports`` sends 100 OTLP exports of 30 MB at once. In
both, the node's memory must stay bounded and return to its earlier level, whatever JUDGE is.

The exit code is 1 if a guarantee is violated. With JUDGE=safety, throughput, memory and latency are
printed but not checked, since they need an otherwise idle machine.
"""

import math
import multiprocessing
import os
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import Executor, ProcessPoolExecutor
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from tools.campaigns.overload.memory import MEMORY_WORKLOADS, measure_memory
from tools.campaigns.overload.observed import Observed, observed
from tools.campaigns.overload.sender import Tally
from tools.campaigns.overload.workloads import WORKLOADS, Phase, run_phase
from tools.figures import integer, print_result, progress

_FACTOR = 10
_LIGHT_RATE = 10
_LIBRDKAFKA_PRODUCERS, _LIBRDKAFKA_RATE = 100, 200
_STORED, _DROPPED = "stored_messages_total", "dropped_messages_total"
_NEVER = (
    "fenced",
    "leader_changes",
    "isr_shrinks",
    "rebalances",
    "errors_logged",
    "lost",
    "dropped_silently",
    "duplicated",
    "reordered",
)


class _Round(NamedTuple):
    """One phase of overload, and the mean of the peaks before and after it."""

    heavy: Tally
    light: Tally
    reached_per_s: float
    peak_per_s: float
    megabytes: float


def _run_together(
    nodes: Observed, processes: Executor, *phases: Phase
) -> tuple[list[tuple[Tally, float]], float]:
    """Run the phases concurrently. Return their results and the peak memory of any node."""
    stored_before, began_s = nodes.syslog_total(_STORED), time.monotonic()
    running = [processes.submit(run_phase, phase) for phase in phases]
    megabytes = nodes.megabytes()
    while not all(one.done() for one in running):
        time.sleep(0.2)
        megabytes = max(megabytes, nodes.megabytes())
    results = [future.result() for future in running]
    if WORKLOADS[phases[0].workload].is_syslog:
        rate = (nodes.syslog_total(_STORED) - stored_before) / (time.monotonic() - began_s)
        results[0] = results[0][0], rate
        nodes.wait_for_syslog()
    else:
        nodes.wait_for_backlog()
    return results, megabytes


def measure(
    nodes: Observed, processes: Executor, name: str, senders: int, seconds: int, repeat: int
) -> dict[str, Any]:
    workload, targets = WORKLOADS[name], nodes.targets
    at_peak: list[Tally] = []
    before = nodes.events()

    def at_full_speed(label: str, depth: int) -> tuple[float, float, int]:
        phase = Phase(name, label, targets, senders, math.inf, depth, max(2, seconds / 10))
        [(tally, rate)], megabytes = _run_together(nodes, processes, phase)
        at_peak.append(tally)
        return rate, megabytes, depth

    tried = [at_full_speed(f"peak{depth}", depth) for depth in workload.peak_depths]
    peak, peak_megabytes, peak_depth = max(tried, default=(0.0, 0.0, 0))
    count, rate = _FACTOR * senders, peak / senders
    if not workload.peak_depths:
        count, rate = _LIBRDKAFKA_PRODUCERS, _LIBRDKAFKA_RATE
    light_name = "http-lines" if workload.is_syslog else name
    rounds: list[_Round] = []
    rates = [each for each, _, _ in tried]
    for number in range(repeat):
        [(heavy, reached), (light, _)], megabytes = _run_together(
            nodes,
            processes,
            Phase(name, f"heavy{number}", targets, count, rate, workload.depth, seconds),
            Phase(
                light_name, f"light{number}", targets[:1], 1, _LIGHT_RATE, 1, seconds, timed=True
            ),
        )
        after = at_full_speed(f"after{number}", peak_depth)[0] if tried else 0.0
        rates += (reached, after) if tried else (reached,)
        rounds.append(_Round(heavy, light, reached, (peak + after) / 2, megabytes))
        peak = after
    events = nodes.events()
    events.subtract(before)
    overloaded = [tally for each in rounds for tally in (each.heavy, each.light)]
    tallies = at_peak + overloaded
    datagrams = sum(tally.datagrams for tally in tallies)
    megabytes = max(each.megabytes for each in rounds)
    ratios = [each.reached_per_s / each.peak_per_s for each in rounds if each.peak_per_s]
    return {
        "peak_per_s": round(median(each.peak_per_s for each in rounds)),
        "offered_per_s": round(count * rate),
        "reached_per_s": round(median(each.reached_per_s for each in rounds)),
        "throughput_ratio": round(median(ratios), 2) if ratios else None,
        "phases_without_service": rates.count(0),
        "megabytes": round(megabytes),
        "memory_ratio": round(megabytes / peak_megabytes, 2) if ratios else None,
        "light_p99_ms": max(_p99_ms(each.light.latencies_s or [seconds]) for each in rounds),
        **{event: round(number) for event, number in events.items()},
        **nodes.audit(sum((tally.acknowledged for tally in tallies), Counter())),
        "dropped_silently": max(0, datagrams - nodes.syslog_total(_STORED, _DROPPED)),
        "disconnects": sum(each.heavy.disconnects for each in rounds),
        "errors": dict(sum((tally.errors for tally in overloaded), Counter())),
    }


def _p99_ms(latencies_s: list[float]) -> int:
    return round(1000 * sorted(latencies_s)[math.ceil(0.99 * len(latencies_s)) - 1])


def broken_promises(row: dict[str, Any], *, timing: bool) -> list[str]:
    broken = [f"{name} is {row[name]}" for name in _NEVER if row[name]]
    # An overloaded node may reject a call before starting it, which is safe to retry.
    broken += [f"a client got {error}" for error in row["errors"] if error != "UNAVAILABLE"]
    if row["phases_without_service"]:
        broken.append("a phase served no request")
    if timing and row["light_p99_ms"] >= 1000:
        broken.append("the light client's p99 is not below one second")
    if timing and row["peak_per_s"] and row["throughput_ratio"] < 0.8:
        broken.append("throughput is below 80 % of the peak")
    if timing and row["peak_per_s"] and row["memory_ratio"] > 1.5:
        broken.append("memory use is more than 1.5 times that at peak throughput")
    return broken


def main() -> int:
    known = [*WORKLOADS, *MEMORY_WORKLOADS]
    names = (os.environ.get("ONLY") or ",".join(known)).split(",")
    if unknown := set(names) - set(known):
        sys.exit(f"ONLY: unknown {', '.join(sorted(unknown))}; known: {', '.join(known)}")
    senders, seconds, repeat = integer("SENDERS", 30), integer("SECONDS", 20), integer("REPEAT", 3)
    if repeat < 1:
        sys.exit("REPEAT must be at least 1")
    timing, rows = os.environ.get("JUDGE") != "safety", []
    with ProcessPoolExecutor(2, multiprocessing.get_context("spawn")) as processes:
        # Start both processes now. Under load, the light client's process would start late.
        list(processes.map(time.sleep, (1, 1)))
        for count in map(int, (os.environ.get("NODES") or "1,3").split(",")):
            for name in (name for name in names if name in WORKLOADS):
                with (
                    tempfile.TemporaryDirectory(prefix="millstream-overload-") as folder,
                    observed(Path(folder), count) as nodes,
                    nodes.members(),
                ):
                    row = measure(nodes, processes, name, senders, seconds, repeat)
                row = {"workload": name, "nodes": count, **row}
                rows.append(row | {"broken": broken_promises(row, timing=timing)})
                progress(" ".join(f"{key}={value}" for key, value in rows[-1].items()))
    for name in (name for name in names if name in MEMORY_WORKLOADS):
        with tempfile.TemporaryDirectory(prefix="millstream-overload-") as folder:
            rows.append(measure_memory(Path(folder), name))
    broken = sum(len(row["broken"]) for row in rows)
    print_result({"seconds": seconds, "broken": broken, "rows": rows})
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
