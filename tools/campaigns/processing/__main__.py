"""``make campaign NAME=processing``: checks that ``process`` gives each input one output or one
dead letter.

Blocking and asyncio workers share a group for SECONDS, while RATE records per second arrive. Their
handlers raise exceptions and outlast the transaction timeout. Workers and nodes are killed and
frozen in an order that SEED selects. Exactly the invalid inputs must become dead letters.
"""

import itertools
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Any

from millstream import Admin, Consumer, NewTopic, Producer
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.repository import ROOT
from tools.campaigns.processing import worker
from tools.figures import integer, print_result, progress

_WORKERS = ("blocking-1", "blocking-2", "async-1")
_PARTITIONS = 6
_VALID = '"valid"'
# These fail in the handler, at the broker, and in the deserializer.
_INVALID = ('"poison"', '"oversized"', "{")
_INVALID_SHARE = 0.005
# Longer than the workers' session timeout and transaction timeout.
_FAULT_S = 8
_DRAIN_S = 300


class Campaign:
    """The cluster, the workers and the inputs of one run."""

    def __init__(self, cluster: LocalCluster, source: Producer, folder: Path, seed: int) -> None:
        self._cluster, self._source, self._folder = cluster, source, folder
        self._random = Random(seed)
        self._rate = integer("RATE", 100)
        self._nodes = [node.name for node in cluster.plan.nodes]
        self._workers: dict[str, subprocess.Popen[bytes]] = {}
        self._replaced: list[subprocess.Popen[bytes]] = []
        self._inputs: list[str] = []

    def run(self, seconds: int) -> dict[str, Any]:
        """Inject every kind of fault at least once, and return the figures."""
        faults = [
            self._kill_worker,
            self._freeze_worker,
            self._replace_frozen_worker,
            self._kill_node,
            self._freeze_node,
            self._kill_cluster,
        ]
        self._random.shuffle(faults)
        injected: Counter[str] = Counter()
        until_s = time.monotonic() + seconds
        try:
            for name in _WORKERS:
                self._start(name)
            for fault in itertools.cycle(faults):
                self._feed(self._random.uniform(3, 6))
                if len(injected) == len(faults) and time.monotonic() > until_s:
                    break
                name = fault.__name__.lstrip("_")
                progress(f"{len(self._inputs)} inputs; {name}")
                fault()
                injected[name] += 1
            self._drain()
            crashed = sum(process.poll() is not None for process in self._workers.values())
            crashed += sum(process.poll() not in (None, 0, -9) for process in self._replaced)
        finally:
            for process in (*self._workers.values(), *self._replaced):
                process.kill()
                process.wait()
        if crashed:
            progress((self._folder / "workers.log").read_text())
        injected.update((self._folder / "injected").read_text().split())
        return {"faults": injected, "crashed_workers": crashed, **self._compare()}

    def _start(self, name: str) -> None:
        if name in self._workers:
            self._replaced.append(self._workers[name])
        command = [sys.executable, "-m", worker.__name__, self._cluster.bootstrap_servers, name]
        with (
            (self._folder / "injected").open("ab") as injected,
            (self._folder / "workers.log").open("ab") as log,
        ):
            self._workers[name] = subprocess.Popen(command, cwd=ROOT, stdout=injected, stderr=log)

    def _feed(self, seconds: float) -> None:
        for _ in range(int(seconds * self._rate)):
            is_invalid = self._random.random() < _INVALID_SHARE
            value = self._random.choice(_INVALID) if is_invalid else _VALID
            self._source.send(worker.INPUT, value, key=str(len(self._inputs)))
            self._inputs.append(value)
            time.sleep(1 / self._rate)

    def _kill_worker(self) -> None:
        name = self._random.choice(_WORKERS)
        self._workers[name].kill()
        self._start(name)

    def _freeze_worker(self) -> None:
        with _frozen(self._workers[self._random.choice(_WORKERS)].pid):
            self._feed(_FAULT_S)

    def _replace_frozen_worker(self) -> None:
        name = self._random.choice(_WORKERS)
        self._feed(_FAULT_S)  # A worker that is still starting would fence its successor.
        with _frozen(self._workers[name].pid):
            self._start(name)
            self._feed(_FAULT_S)

    def _freeze_node(self) -> None:
        pid = self._cluster.pid(self._random.choice(self._nodes))
        assert pid is not None
        with _frozen(pid):
            self._feed(_FAULT_S)

    def _kill_node(self) -> None:
        self._kill([self._random.choice(self._nodes)])

    def _kill_cluster(self) -> None:
        self._kill(self._nodes)

    def _kill(self, names: list[str]) -> None:
        for name in names:
            self._cluster.kill(name)
        self._feed(_FAULT_S)
        for name in names:
            self._cluster.restart(name)
        self._cluster.wait_ready()

    def _drain(self) -> None:
        """Wait until the group has committed all inputs."""
        self._source.flush()
        until_s = time.monotonic() + _DRAIN_S
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers) as admin:
            while time.monotonic() < until_s:
                offsets = admin.list_group_offsets(worker.GROUP).values()
                if sum(committed.offset for committed in offsets) == len(self._inputs):
                    return
                time.sleep(0.5)

    def _read(self, topic: str) -> Counter[int]:
        """Count the committed records of a topic by their input."""
        for partition in range(_PARTITIONS):
            self._source.send(topic, "end", partition=partition)
        counts: Counter[int] = Counter()
        servers, ends = self._cluster.bootstrap_servers, 0
        with Consumer(topic, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
            while ends < _PARTITIONS and (record := consumer.poll(_DRAIN_S)):
                if record.key is None:
                    ends += 1
                else:
                    counts[int(record.key)] += 1
        return counts

    def _compare(self) -> dict[str, int]:
        outputs, dead = self._read(worker.OUTPUT), self._read(worker.DEAD_LETTERS)
        results = [outputs[number] + dead[number] for number in range(len(self._inputs))]
        invalid = {number for number, value in enumerate(self._inputs) if value != _VALID}
        return {
            "inputs": len(self._inputs),
            "outputs": outputs.total(),
            "dead_letters": dead.total(),
            "lost": results.count(0),
            "duplicated": sum(count > 1 for count in results),
            "misrouted": len(dead.keys() - invalid) + len(outputs.keys() & invalid),
        }


@contextmanager
def _frozen(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def main() -> int:
    seed = integer("SEED", 1)
    with (
        tempfile.TemporaryDirectory(prefix="millstream-processing-") as folder,
        LocalCluster.create(Path(folder) / "cluster", metadata=1) as cluster,
    ):
        cluster.start()
        cluster.wait_ready()
        limits = {"max.message.bytes": str(worker.OUTPUT_BYTES_MAX)}
        topics = (worker.INPUT, worker.OUTPUT, worker.DEAD_LETTERS)
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(name, _PARTITIONS, 3, configs=limits) for name in topics])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as source:
            result = Campaign(cluster, source, Path(folder), seed).run(integer("SECONDS", 120))
    print_result({"seed": seed, **result})
    is_broken = any(result[name] for name in ("lost", "duplicated", "misrouted", "crashed_workers"))
    return int(is_broken or not result["dead_letters"])


if __name__ == "__main__":
    sys.exit(main())
