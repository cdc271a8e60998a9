"""Measures the transactions of one client library in its own process.

``python -m tools.benchmarks.transactions.workload NAME PARAMETERS`` takes the parameters as JSON
and prints one JSON row. Millstream's blocking producer and confluent-kafka's have the same methods,
so both run the same code.
"""

import faulthandler
import importlib
import json
import os
import sys
import time
from collections.abc import Callable
from itertools import cycle
from typing import Any

from tools.benchmarks.client import percentiles
from tools.benchmarks.peers.client import LINGER_MS, Client
from tools.benchmarks.peers.log_lines import PARTITIONS, Load
from tools.benchmarks.peers.sessions import cpu_seconds_of, processes_of

Parameters = dict[str, Any]
Row = dict[str, float]
_COMMIT_INTERVAL_S = 0.1
# The producer checks the clock after this many records, which take about a millisecond.
_STEP_RECORDS = 500
_WARM_UP_S = 0.3
_TRANSACTIONS_MIN = 100
# After this time, a hanging client prints the stack of every thread to stderr and exits.
_TIMEOUT_S = 180


class Sender:
    """A producer that counts its acknowledged records. A failed record fails the run."""

    def __init__(self, client: Client, topic: str, linger_ms: int, transactional_id: str) -> None:
        self.producer = client.callback_producer(topic, linger_ms, transactional_id)
        self.delivered = 0
        self._topic = topic
        self._error: object = None
        if transactional_id:
            self.producer.init_transactions()

    def send(self, records: list[tuple[int, bytes, bytes]]) -> None:
        """Queue records, each with its partition, key and value."""
        producer, topic, on_delivery = self.producer, self._topic, self._on_delivery
        for partition, key, value in records:
            while True:
                try:
                    producer.produce(topic, value, key, partition, on_delivery)
                    break
                except BufferError:
                    producer.poll(0.01)
        producer.poll(0)

    def flush(self) -> None:
        """Wait for all acknowledgements. Raises RuntimeError if a record has failed."""
        self.producer.flush()
        if self._error is not None:
            raise RuntimeError(f"a record failed: {self._error}")

    def _on_delivery(self, error: object, _: object) -> None:
        if error is None:
            self.delivered += 1
        else:
            self._error = error


def throughput(client: Client, topic: str, parameters: Parameters) -> Row:
    """Produce as fast as possible, with a commit every 100 ms and without transactions."""
    records = [one for chunk in Load(20_000, 100, _TIMEOUT_S).chunks() for one in chunk]
    steps = cycle([records[at : at + _STEP_RECORDS] for at in range(0, 20_000, _STEP_RECORDS)])
    plain = Sender(client, topic, LINGER_MS, "")
    transactional = Sender(client, topic, LINGER_MS, topic)

    def send_until(sender: Sender, end_s: float) -> None:
        while time.perf_counter() < end_s:
            sender.send(next(steps))

    def run(sender: Sender, seconds: float) -> float:
        begin_s = time.perf_counter()
        if sender is plain:
            send_until(sender, begin_s + seconds)
        while (now_s := time.perf_counter()) < begin_s + seconds:
            sender.producer.begin_transaction()
            send_until(sender, now_s + _COMMIT_INTERVAL_S)
            sender.producer.commit_transaction()
        sender.flush()
        return time.perf_counter() - begin_s

    def sync() -> None:
        """Commit without counting it. A marker syncs all earlier records of its partition, so
        the first measured commit would otherwise pay for the other producer's records."""
        delivered = transactional.delivered
        for _ in range(2):  # The second transaction waits for the markers of the first one.
            run(transactional, _COMMIT_INTERVAL_S)
        transactional.delivered = delivered

    for sender in (plain, transactional):
        while not sender.delivered:
            run(sender, _WARM_UP_S)
        sender.delivered = 0
    elapsed_s = {plain: 0.0, transactional: 0.0}
    # In this order, a steady change of the machine's speed affects both producers equally.
    for sender in (plain, transactional, transactional, plain):
        elapsed_s[sender] += run(sender, parameters["seconds"] / 2)
        if sender is plain:
            sync()
    without, within = (sender.delivered / seconds for sender, seconds in elapsed_s.items())
    return {
        "plain_per_s": without,
        "transactional_per_s": within,
        "percent": 100 * within / without,
    }


def latency(client: Client, topic: str, parameters: Parameters) -> Row:
    """Commit transactions of one record each, one directly after the other."""
    sender = Sender(client, topic, 0, topic)
    partitions = cycle(range(PARTITIONS))

    def transact() -> tuple[float, float]:
        """Return the seconds of the commit call, and of the whole transaction."""
        begin_s = time.perf_counter()
        sender.producer.begin_transaction()
        sender.send([(next(partitions), b"key", b"v" * 100)])
        sender.flush()
        flushed_s = time.perf_counter()
        sender.producer.commit_transaction()
        end_s = time.perf_counter()
        return end_s - flushed_s, end_s - begin_s

    def run(seconds: float, count_min: int) -> list[tuple[float, float]]:
        end_s, samples = time.perf_counter() + seconds, []
        while len(samples) < count_min or time.perf_counter() < end_s:
            samples.append(transact())
        return samples

    run(_WARM_UP_S, PARTITIONS)
    servers = processes_of(parameters["sessions"].values())
    before_s = cpu_seconds_of(servers)
    samples = run(parameters["seconds"], _TRANSACTIONS_MIN)
    row = {"cpu_ms": (cpu_seconds_of(servers) - before_s) / len(samples) * 1e3}
    for name, seconds in zip(("commit", "cycle"), zip(*samples, strict=True), strict=True):
        found = percentiles(list(seconds))
        row |= {f"{name}_{figure}": found[figure] for figure in ("p50_ms", "p99_ms")}
    return row


WORKLOADS: dict[str, Callable[[Client, str, Parameters], Row]] = {
    "throughput": throughput,
    "latency": latency,
}


def main() -> None:
    name, parameters = sys.argv[1], json.loads(sys.argv[2])
    faulthandler.dump_traceback_later(_TIMEOUT_S + 3 * parameters["seconds"], exit=True)
    # Append the path, so that the project's own package versions take precedence.
    sys.path.append(parameters["packages"])
    module = importlib.import_module(f"tools.benchmarks.peers.clients.{parameters['client']}")
    client: Client = module.Client(parameters["connection"])
    client.create_topic(parameters["topic"])
    print(json.dumps(WORKLOADS[name](client, parameters["topic"], parameters)), flush=True)
    os._exit(0)  # The producers have nothing left to send.


if __name__ == "__main__":
    main()
