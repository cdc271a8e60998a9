"""Quiet senders of Loki's pushes, whose requests wait for each other and share batches."""

import json
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from itertools import count
from random import Random

from millstream import Admin, MillstreamError, NewTopic
from tests.checker.replicas import ReplicaFiles
from tests.cluster.restored import committed_values
from tools.campaigns.faults.world import REPLICAS, World

_TENANT = "pushed"
_TOPIC = f"logs.{_TENANT}"
# Sealing would merge the batches of different senders too.
_CONFIGS = {"seal.enable": "false", "remote.storage.enable": "false"}
_SENDERS_PER_BROKER = 4
_PAUSE_S_MAX = 0.6
_TIMEOUT_S = 10.0

#: The number of a sender, and the number of its push.
Push = tuple[int, int]


class Pushes:
    """Each sender keeps a connection to one broker, sends one line at a time, and never retries."""

    def __init__(self, world: World, seed: int) -> None:
        self._world = world
        self._seed = seed
        self._stopping = threading.Event()
        self._threads: list[threading.Thread] = []
        self._acknowledged: set[Push] = set()
        self._stored: list[Push] = []
        self._topic_id = b""

    def start(self) -> None:
        """Create the topic, and start the senders. Raises MillstreamError."""
        cluster = self._world.cluster
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(_TOPIC, 1, REPLICAS, _CONFIGS)])
            self._topic_id = admin.describe_topics([_TOPIC])[0].topic_id
        for sender, broker in enumerate(
            list(cluster.plan.with_role("broker")) * _SENDERS_PER_BROKER
        ):
            thread = threading.Thread(target=self._send, args=(sender, broker.address), daemon=True)
            thread.start()
            self._threads.append(thread)

    def stop(self) -> None:
        """Wait for the last responses."""
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def finish(self) -> list[str]:
        """Stop the senders, and read their lines from the healed cluster. Return problems."""
        self.stop()
        servers = self._world.cluster.bootstrap_servers
        try:
            values = committed_values(_TOPIC, bootstrap_servers=servers)
        except MillstreamError as error:
            return [f"could not read the pushed lines: {error}"]
        self._stored = list(map(_push_of, values.values()))
        self._world.counts["pushes-acknowledged"] = len(self._acknowledged)
        return []

    def anomalies(self) -> Iterator[tuple[str, str]]:
        """Yield the name and the details of each anomaly."""
        for name, pushes in push_anomalies(self._acknowledged, self._stored).items():
            yield name, f"{len(pushes)} pushes, such as {pushes[:10]}"

    def shared_batch_count(self) -> int:
        """Return the number of batches with several pushes. The brokers must have stopped."""
        folders = self._world.data_folders().values()
        logs = (ReplicaFiles(folder, self._topic_id, 0).batches() for folder in folders)
        return max(sum(end - begin > 1 for begin, end, _ in batches) for batches in logs)

    def _send(self, sender: int, address: str) -> None:
        random = Random(f"{self._seed} {sender}")
        headers = {"Content-Type": "application/json", "X-Scope-OrgID": _TENANT}
        with closing(HTTPConnection(address, timeout=_TIMEOUT_S)) as connection:
            for number in count():
                if self._stopping.wait(random.uniform(0, _PAUSE_S_MAX)):
                    return
                values = [[str(time.time_ns()), f"{sender} {number}"]]
                body = json.dumps({"streams": [{"stream": {"app": "push"}, "values": values}]})
                try:
                    connection.request("POST", "/loki/api/v1/push", body, headers)
                    response = connection.getresponse()
                    response.read()
                except OSError, HTTPException:
                    connection.close()  # The next request connects again.
                    continue
                if response.status == 204:
                    self._acknowledged.add((sender, number))


def push_anomalies(acknowledged: set[Push], stored: Sequence[Push]) -> dict[str, list[Push]]:
    """Return the pushes that are lost, duplicated or reordered in a log. A failed push may have
    been stored at any time, or never."""
    latest: dict[int, int] = {}
    reordered = []
    for sender, number in filter(acknowledged.__contains__, stored):
        if number < latest.get(sender, 0):
            reordered.append((sender, number))
        latest[sender] = number
    found = {
        "lost-write": sorted(acknowledged.difference(stored)),
        "duplicate": [push for push, times in Counter(stored).items() if times > 1],
        "nonmonotonic-send": reordered,
    }
    return {name: pushes for name, pushes in found.items() if pushes}


def _push_of(line: bytes | None) -> Push:
    sender, number = (line or b"").split()
    return int(sender), int(number)
