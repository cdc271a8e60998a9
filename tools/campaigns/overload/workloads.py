"""The workloads, one for each way of accessing a node, and how to run one phase of a workload."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from millstream.transport.event_loop import new_event_loop
from millstream_server.runtime.system.memory import collect_garbage_rarely
from millstream_server.runtime.system.platform import raise_descriptor_limit
from tools.campaigns.overload import grpc_load, kafka_load, syslog_load
from tools.campaigns.overload.sender import Sender, Tally, Target


@dataclass(frozen=True)
class Workload:
    run: Callable[[Sender], Awaitable[None]]
    # Requests in flight per sender: the values tried to find the peak, and the limit under
    # overload.
    peak_depths: tuple[int, ...]
    depth: int
    is_syslog: bool = False


_UNLIMITED = 1_000_000
# An OpenTelemetry Collector has ten exports in flight.
_UNARY = ((2, 10), 10)
WORKLOADS = {
    "kafka-produce": Workload(kafka_load.produce, (8, 32), _UNLIMITED),
    "librdkafka": Workload(kafka_load.librdkafka, (), _UNLIMITED),
    "grpc-produce": Workload(grpc_load.produce, (8, 32), 250),
    "publish": Workload(grpc_load.publish, *_UNARY),
    "otlp": Workload(grpc_load.export, *_UNARY),
    "connect": Workload(grpc_load.connect, (1,), 1),
    "http-lines": Workload(grpc_load.lines, (1,), 1),
    "syslog-tcp": Workload(syslog_load.tcp, (1,), 1, is_syslog=True),
    "syslog-udp": Workload(syslog_load.udp, (1,), 1, is_syslog=True),
    "kafka-fetch": Workload(kafka_load.fetch, (8,), _UNLIMITED),
    "grpc-fetch": Workload(grpc_load.fetch, *_UNARY),
    "metadata": Workload(kafka_load.metadata, (8,), _UNLIMITED),
    "commit": Workload(grpc_load.commit, *_UNARY),
    "connections": Workload(kafka_load.connections, (1,), 1),
}


@dataclass(frozen=True)
class Phase:
    """One phase of a workload. ``rate`` is in requests per second per sender, and ``name`` makes
    the senders' lines unique."""

    workload: str
    name: str
    targets: Sequence[Target]
    senders: int
    rate: float
    depth: int
    seconds: float
    timed: bool = False


def run_phase(phase: Phase) -> tuple[Tally, float]:
    """Run a phase, and return its results and the responses per second."""
    raise_descriptor_limit()
    # With thousands of calls in flight, garbage collection would take CPU time from the nodes.
    collect_garbage_rarely()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(_run(phase))


async def _run(phase: Phase) -> tuple[Tally, float]:
    tally, tasks, began_s = Tally(), [], time.monotonic()
    for number in range(phase.senders):
        name, target = f"{phase.name}-{number}", phase.targets[number % len(phase.targets)]
        sender = Sender(name, target, tally, phase.rate, phase.depth, timed=phase.timed)
        tasks.append(asyncio.ensure_future(WORKLOADS[phase.workload].run(sender)))
    ended, _ = await asyncio.wait(tasks, timeout=phase.seconds)
    rate = tally.answered / (time.monotonic() - began_s)
    for task in ended:
        tally.errors[f"a sender stopped: {task.exception()!r}"] += 1
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    return tally, rate
