"""Measures how soon nodes and clients reconnect to a machine that vanished and has returned.

Three nodes run in network namespaces, which needs the permission to create them. One machine
disappears for SECONDS without closing its connections. It returns under the same host name, first
with another IP address and then with the same. Times count from when its node accepts connections.
"""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from millstream import Admin, Consumer, NewTopic, Producer
from tests.cluster.machines.network import ISOLATED, Machines
from tests.cluster.manual import Example
from tests.waiting import wait_until
from tools.figures import integer, print_result, progress

_PORT = 9092
_NODE_IDS = (1, 2, 3)


class _Cluster:
    """Three nodes with all roles, which know one another by host name."""

    def __init__(self, folder: Path) -> None:
        self.machines = Machines(folder, {"MILLSTREAM_BROKER__SESSION__TIMEOUT__MS": "3000"})
        self.addresses = {node_id: f"10.0.1.{node_id}" for node_id in _NODE_IDS}
        self._hosts = folder / "hosts"
        self._write_hosts()
        subprocess.run(["mount", "--bind", self._hosts, "/etc/hosts"], check=True)

    def _write_hosts(self) -> None:
        entries = [f"{address} node-{node_id}\n" for node_id, address in self.addresses.items()]
        self._hosts.write_text("".join(entries))

    def create(self, node_id: int) -> None:
        address = self.addresses[node_id]
        voters = ",".join(f"{voter}@node-{voter}:{_PORT}" for voter in _NODE_IDS)
        (self.machines.folder(address) / "node.toml").write_text(
            f'node.id = {node_id}\ncluster.id = "c"\ncontroller.quorum.voters = "{voters}"\n'
            f'listeners = "0.0.0.0:{_PORT}"\nadvertised.listeners = "node-{node_id}:{_PORT}"\n'
            "plaintext.allow = true\n"
        )
        self.machines[address].check(Example("", "", "sh", "millstream format --config node.toml"))
        self.serve(node_id)

    def serve(self, node_id: int) -> None:
        """Start a node, and wait until it is ready."""
        terminal = self.machines[self.addresses[node_id]]
        terminal.start(Example("", "", "sh", "millstream serve --config node.toml"))

    def move(self, node_id: int, address: str) -> None:
        folder = self.machines.folder(self.addresses[node_id])
        shutil.move(folder, folder.with_name(address))
        self.addresses[node_id] = address
        self._write_hosts()

    def accepts_connections(self, node_id: int) -> bool:
        with socket.socket() as endpoint:
            endpoint.settimeout(0.2)
            return endpoint.connect_ex((self.addresses[node_id], _PORT)) == 0


def _finished_at(action: Callable[[], object]) -> float:
    action()
    return time.monotonic()


def _measure(cluster: _Cluster, topic: str, new_address: str | None) -> dict[str, float]:
    settings = {"bootstrap.servers": f"node-1:{_PORT}"}
    with Admin(settings) as admin:
        # With a single replica, clients cannot fail over and must reconnect.
        admin.create_topics([NewTopic(topic, len(_NODE_IDS), 1)])
        controller_id = admin.describe_quorum().leader_id
        partitions = admin.describe_topics([topic])[0].partitions
    partition = next(each for each in partitions if each.leader_id != controller_id)
    node_id = partition.leader_id
    with (
        Producer(settings) as producer,
        Consumer(settings, auto_offset_reset="earliest") as consumer,
        ThreadPoolExecutor() as pool,
    ):

        def consume() -> None:
            wait_until(lambda: bool(consumer.consume(1, 0.1)), "the record arrives")

        consumer.subscribe([topic])
        producer.send_and_wait(topic, b"before", partition=partition.partition)
        consume()
        cluster.machines.vanish(cluster.addresses[node_id])
        receipt = producer.send(topic, b"during", partition=partition.partition)
        time.sleep(integer("SECONDS", 5))
        if new_address:
            cluster.move(node_id, new_address)
        steps = {
            "node_ready_s": lambda: cluster.serve(node_id),
            "produced_s": receipt.result,
            "consumed_s": consume,
        }
        finished = {name: pool.submit(_finished_at, step) for name, step in steps.items()}
        wait_until(lambda: cluster.accepts_connections(node_id), "the node listens")
        returned_s = time.monotonic()
        figures = {name: round(at.result() - returned_s, 1) for name, at in finished.items()}
    progress(f"{topic}: {figures}")
    return figures


def main() -> None:
    """Run the campaign as the first process of new namespaces, so that the nodes exit with it."""
    if sys.argv[1:] != ["isolated"]:
        os.execvp(ISOLATED[0], [*ISOLATED, sys.executable, "-m", __spec__.name, "isolated"])
    with tempfile.TemporaryDirectory() as folder:
        cluster = _Cluster(Path(folder))
        with ThreadPoolExecutor() as pool:
            list(pool.map(cluster.create, _NODE_IDS))
        cases = {"new_address": "10.0.2.1", "same_address": None}
        result = {name: _measure(cluster, name, address) for name, address in cases.items()}
        for address in cluster.addresses.values():
            cluster.machines.lose(address)
    print_result(result)


if __name__ == "__main__":
    main()
