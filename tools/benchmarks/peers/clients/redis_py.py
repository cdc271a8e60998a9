"""Redis' client redis-py: a stream for each partition, pipelines that end with WAIT."""

import queue
import threading
import time
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

import redis
from redis.sentinel import Sentinel

from tools.benchmarks.peers import client
from tools.benchmarks.peers.background import in_background
from tools.benchmarks.peers.log_lines import PARTITIONS, Load
from tools.benchmarks.peers.paced import PacedRecords, send_paced_blocking
from tools.benchmarks.peers.servers.peer import NODES
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch

_PIPELINE_RECORDS = 1000
_READ_RECORDS = 2000
_TIMEOUT_S = 2.0
_WAIT_MS = 1000
_RETRY_S = 0.1


class Client(client.Client):
    """``XADD`` and ``XREAD``."""

    def _sentinel(self) -> Sentinel:
        addresses = [("127.0.0.1", port) for port in self.connection["sentinels"]]
        return Sentinel(addresses, socket_timeout=_TIMEOUT_S)

    def _primary(self) -> Any:
        _, port = self._sentinel().discover_master("bench")
        return redis.Redis(port=port, socket_timeout=_TIMEOUT_S)

    def create_topic(self, topic: str) -> None:
        """Wait until the replicas are connected and known to the Sentinels. Redis creates streams
        implicitly."""
        while (
            self._primary().info("replication")["connected_slaves"] < NODES - 1
            or len(self._sentinel().discover_slaves("bench")) < NODES - 1
        ):
            time.sleep(_RETRY_S)
        if self.connection.get("sync"):
            for port in self.connection["servers"]:
                redis.Redis(port=port).config_set("appendfsync", "always")

    def leader(self, topic: str) -> str:
        return str(self._sentinel().discover_master("bench")[1])

    def produce(self, topic: str, load: Load) -> Rate:
        streams = _streams(topic)
        primary = self._primary()
        primary.ping()
        count = 0
        stopwatch = Stopwatch(self.servers)
        pipeline = primary.pipeline(transaction=False)
        for chunk in load.chunks():
            for partition, _, value in chunk:
                pipeline.xadd(streams[partition], {"value": value})
                count += 1
                if count % _PIPELINE_RECORDS == 0:
                    self._execute(pipeline, NODES - 1)
        self._execute(pipeline, NODES - 1)
        return stopwatch.stop(count)

    def consume(self, topic: str, records: int) -> Rate:
        primary = self._primary()
        primary.ping()
        count = 0
        stopwatch = Stopwatch(self.servers)
        for values in _read(primary, topic):
            count += len(values)
            if count >= records:
                break
        return stopwatch.stop(count)

    def send_paced(self, topic: str, records: PacedRecords) -> None:
        waiting: queue.SimpleQueue[int] = queue.SimpleQueue()
        streams = _streams(topic)

        def read(ready: threading.Event, over: threading.Event) -> None:
            ready.set()
            for values in _read(self._primary(), topic):
                for value in values:
                    records.received(value)
                if over.is_set():
                    return

        def send(ready: threading.Event, over: threading.Event) -> None:
            primary = self._primary()
            ready.set()
            # As with Kafka's ISR, a failed replica is no longer waited for.
            replicas = NODES - 1
            while not over.is_set():
                numbers = _take_all(waiting)
                while numbers and not over.is_set():
                    pipeline = primary.pipeline(transaction=False)
                    for number in numbers:
                        partition, _, value = records.lines[number]
                        pipeline.xadd(streams[partition], {"value": value})
                    try:
                        replicas = self._execute(pipeline, replicas)
                    except redis.RedisError:
                        time.sleep(_RETRY_S)
                        primary = self._primary_again(primary)
                        continue
                    for number in numbers:
                        records.acknowledged(number)
                    numbers = []

        with (
            in_background(read) if records.are_received else nullcontext(),
            in_background(send),
        ):
            send_paced_blocking(records, waiting.put, time.sleep)

    def _execute(self, pipeline: Any, replicas: int) -> int:
        """Execute a pipeline, wait for the replicas, and return how many have its records. Raises
        RedisError if none has them."""
        if self.connection.get("sync"):
            # A replica responds to WAITAOF before it syncs the writes that arrived with it, and
            # then reports only once per second. Sending WAIT first gives it time to sync.
            pipeline.execute_command("WAIT", replicas, _WAIT_MS)
            pipeline.execute_command("WAITAOF", 1, replicas, _WAIT_MS)
        else:
            pipeline.execute_command("WAIT", replicas, _WAIT_MS)
        answer = pipeline.execute()[-1]
        reached = int(answer[1] if isinstance(answer, list) else answer)
        if reached == 0:
            raise redis.ConnectionError("no replica has the records")
        return min(reached, NODES - 1)

    def _primary_again(self, before: Any) -> Any:
        """Return the current primary, or the previous one if the Sentinels know of none."""
        try:
            return self._primary()
        except redis.RedisError:
            return before


def _streams(topic: str) -> list[str]:
    return [f"{topic}:{number}" for number in range(PARTITIONS)]


def _take_all(waiting: "queue.SimpleQueue[int]") -> list[int]:
    """Wait briefly for an item, then return all queued items."""
    try:
        numbers = [waiting.get(timeout=0.1)]
    except queue.Empty:
        return []
    while not waiting.empty():
        numbers.append(waiting.get())
    return numbers


def _read(primary: Any, topic: str) -> Iterator[list[bytes]]:
    """Yield the values of all streams from the start, as they arrive. A list may be empty."""
    positions: dict[Any, Any] = dict.fromkeys(_streams(topic), "0")
    while True:
        answer = primary.xread(positions, count=_READ_RECORDS, block=100)
        values = []
        for name, entries in answer.items() if isinstance(answer, dict) else answer:
            # RESP3 wraps the entries in one more list.
            found = entries[0] if entries and isinstance(entries[0], list) else entries
            values += [fields[b"value"] for _, fields in found]
            positions[name.decode()] = found[-1][0]
        yield values
