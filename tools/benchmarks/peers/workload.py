"""Runs one measurement of one client library in its own process.

``python -m tools.benchmarks.peers.workload NAME PARAMETERS`` takes the parameters as JSON and
prints one JSON row."""

import asyncio
import faulthandler
import importlib
import json
import logging
import os
import sys
from collections.abc import Awaitable
from typing import Any

from millstream.transport.event_loop import new_event_loop
from tools.benchmarks.client import percentiles
from tools.benchmarks.peers.client import Client, Outcome
from tools.benchmarks.peers.log_lines import Load
from tools.benchmarks.peers.paced import PacedRecords
from tools.benchmarks.peers.sessions import kill_session, processes_of
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch

Parameters = dict[str, Any]
Row = dict[str, float]
# After this time, a hanging client prints the stack of every thread to stderr and exits.
_TIMEOUT_S = 180
_WARM_S = 2
_GAP_RATE = 500
_GAP_SECONDS_MAX = 60


def _done[Value](outcome: Outcome[Value]) -> Value:
    """Return the result of a client method, running it first if it is a coroutine."""
    if not isinstance(outcome, Awaitable):
        return outcome

    async def wait() -> Value:
        return await outcome

    # Every asyncio library gets uvloop, which Millstream's blocking client uses by itself.
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(wait())


def _row(rate: Rate) -> Row:
    return {"records": rate.records, "per_second": rate.records / rate.seconds, **_cpu(rate)}


def _cpu(rate: Rate) -> Row:
    return {
        "client_cpu_us": rate.client_cpu_s / rate.records * 1e6,
        "servers_cpu_us": rate.servers_cpu_s / rate.records * 1e6,
    }


def _load(parameters: Parameters) -> Load:
    return Load(parameters["records"], parameters["size"], parameters["seconds_max"])


def produce(client: Client, topic: str, parameters: Parameters) -> Row:
    """Produce one record per call."""
    _done(client.create_topic(topic))
    return _row(_done(client.produce(topic, _load(parameters))))


def produce_bulk(client: Client, topic: str, parameters: Parameters) -> Row:
    """Produce many records per call."""
    _done(client.create_topic(topic))
    return _row(_done(client.produce_bulk(topic, _load(parameters))))


def consume(client: Client, topic: str, parameters: Parameters) -> Row:
    """Consume with one object per record."""
    return _row(_done(client.consume(topic, parameters["records"])))


def consume_columns(client: Client, topic: str, parameters: Parameters) -> Row:
    """Consume without creating an object per record."""
    return _row(_done(client.consume_columns(topic, parameters["records"])))


def latency(client: Client, topic: str, parameters: Parameters) -> Row:
    """Measure end-to-end latency at a fixed rate, and the CPU time per record."""
    rate = parameters["rate"]
    warm = rate * _WARM_S
    total = warm + rate * parameters["seconds"]
    started: list[Stopwatch] = []
    records = PacedRecords(
        rate, total, warm, lambda: started.append(Stopwatch(client.servers)), received=True
    )
    _done(client.create_topic(topic))
    _done(client.send_paced(topic, records))
    cpu = _cpu(started[0].stop(total - warm))
    return {**percentiles(records.latencies_s()), **cpu}


def gap(client: Client, topic: str, parameters: Parameters) -> Row:
    """Kill a leader with ``kill -9``, and measure the longest time that a partition accepts no
    records."""
    _done(client.create_topic(topic))
    leader = parameters["sessions"][_done(client.leader(topic))]
    records = PacedRecords(
        _GAP_RATE,
        _GAP_RATE * _GAP_SECONDS_MAX,
        _GAP_RATE * _WARM_S,
        lambda: kill_session(leader),
        received=False,
        until_recovered=True,
    )
    _done(client.send_paced(topic, records))
    return {"gap_s": records.longest_gap_s()}


WORKLOADS = {
    "produce": produce,
    "produce-bulk": produce_bulk,
    "consume": consume,
    "consume-columns": consume_columns,
    "latency": latency,
    "gap": gap,
}


def main() -> None:
    name, parameters = sys.argv[1], json.loads(sys.argv[2])
    faulthandler.dump_traceback_later(_TIMEOUT_S, exit=True)
    # The libraries' messages about lost connections are expected.
    logging.disable(logging.CRITICAL)
    # Append the path, so that the project's own package versions take precedence.
    sys.path.append(parameters["packages"])
    module = importlib.import_module(f"tools.benchmarks.peers.clients.{parameters['client']}")
    servers = processes_of(parameters["sessions"].values())
    client: Client = module.Client(parameters["connection"], servers)
    row = WORKLOADS[name](client, parameters["topic"], parameters)
    print(json.dumps(row), flush=True)
    # Exit immediately, because client threads may be waiting for a server that was killed.
    os._exit(0)


if __name__ == "__main__":
    main()
