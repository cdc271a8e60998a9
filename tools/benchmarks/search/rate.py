"""Measures the highest rate of lines that a node receives and seals without falling behind.

A burst is cheaper to seal than a steady flow, because a growing backlog yields large files that
need no merges. So these agents send as fast as they can, but pause whenever the backlog exceeds a
few segments. Sealing is then always busy, and the backlog stays bounded.
"""

import time
from collections.abc import Iterable, Iterator
from functools import partial

from tests.cluster.request_cost.versions import Version
from tests.waiting import wait_until
from tools.benchmarks.report import Report
from tools.benchmarks.search.nodes import SEALING_TIMEOUT_S, backlog_bytes
from tools.benchmarks.search.pushes import Push
from tools.benchmarks.search.stores import running_millstream
from tools.benchmarks.search.timing import cpu_seconds_with_workers
from tools.benchmarks.search.usage import sampled_usage
from tools.benchmarks.search.workloads import AgentWorkload
from tools.figures import progress

_ON_THIS_MACHINE = "sustained rate on this machine, lines/s"
_WITH_FREE_PROCESSORS = "sustained rate with two free processors, lines/s"
# The default of log.seal.bytes. Each topic's active segment may hold this much.
_SEGMENT_BYTES = 8 << 20
_WAITING_SEGMENTS = 2
# The backlog at the end is not sealed within the measured time, so it must be a small share.
_TIMES_LIMIT_MIN = 10
# A broker measures its backlog this often.
_POLL_S = 1


def measure_rate(workload: AgentWorkload, versions: Iterable[Version], report: Report) -> None:
    """Add the rate on this machine, and the rate that the CPU times allow. The latter assumes one
    free processor for the broker and one for its sealing worker."""
    for version in versions:
        with running_millstream(version, workload, is_sealed=True) as store:
            progress(f"writing {workload.line_count:,} lines to {store.name}, as fast as it seals")
            limit_bytes = (len(workload.topics) + _WAITING_SEGMENTS) * _SEGMENT_BYTES
            pushes = _paced(workload.pushes, store.node.admin_port, limit_bytes)
            before_s = cpu_seconds_with_workers(store.pid)
            with sampled_usage(store.pid) as usage:
                begin_s = time.monotonic()
                workload.post(store.node.address, pushes)
                elapsed_s = time.monotonic() - begin_s
                store.settle()
            broker_s = cpu_seconds_with_workers(store.pid) - before_s - usage.sealing_cpu_s
        add = partial(report.add, column=store.name)
        add(_WITH_FREE_PROCESSORS, workload.line_count / max(broker_s, usage.sealing_cpu_s))
        if workload.size_bytes >= _TIMES_LIMIT_MIN * limit_bytes:
            add(_ON_THIS_MACHINE, workload.line_count / elapsed_s)
        else:
            progress(f"{_ON_THIS_MACHINE}: needs {_TIMES_LIMIT_MIN * limit_bytes / 1e6:.0f} MB")


def _paced(pushes: Iterable[Push], admin_port: int, limit_bytes: int) -> Iterator[Push]:
    """Yield the requests while the backlog is within the limit, and end within the limit too."""

    def wait_for_sealer() -> None:
        wait_until(
            lambda: backlog_bytes(admin_port) <= limit_bytes, "sealing", _POLL_S, SEALING_TIMEOUT_S
        )

    checked_s = time.monotonic()
    for push in pushes:
        if time.monotonic() - checked_s >= _POLL_S:
            wait_for_sealer()
            checked_s = time.monotonic()
        yield push
    wait_for_sealer()
