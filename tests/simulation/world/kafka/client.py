"""What all simulated Kafka clients share: connections, metadata and finding a coordinator.

kio encodes the requests and decodes the responses, so no code of the server is trusted here.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple
from uuid import UUID

from tests.fakes.kafka_client import decoded_response, encoded_request
from tests.kafka.schemas import NEWEST_VERSIONS
from tests.simulation.world.group_history import Place
from tests.simulation.world.kafka.port import KAFKA_PORT, SimCarrier
from tests.simulation.world.kafka.requests import OLD_VERSIONS, build_request
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

REQUEST_TIMEOUT_S = 3.0
_BACKOFF_S = 0.1


class Leader(NamedTuple):
    """The leader of a partition, according to a client's metadata."""

    host: str
    epoch: int


class _Socket:
    """The client's end of a connection. After one timeout it is closed, as in Kafka's clients.

    A paused node does not notice that, as if a child process or a proxy kept the socket open. It
    reads the stale requests when it resumes.
    """

    def __init__(self, world: World, process: Process, port: Any) -> None:
        self._world = world
        self._process = process
        self._timed_out = False
        self.connection = world.network.connect(process, port)
        self.connection.client_calls[self] = None
        self._carrier = SimCarrier(port, self.connection, self._receive)
        self._sent = 0
        self._pending: deque[tuple[int, Any, Any, asyncio.Future[Any]]] = deque()

    @property
    def is_open(self) -> bool:
        return not (self._timed_out or self.connection.broken)

    def send(self, request: Any, timeout_s: float, response: "asyncio.Future[Any]") -> None:
        self._sent += 1
        timer = self._process.call_in(timeout_s, self._time_out)
        self._pending.append((self._sent, request, timer, response))
        data = encoded_request(request, self._sent, self._process.host)
        self.connection.up.send(self._carrier.receive, data)

    def _time_out(self) -> None:
        connection, why = self.connection, "the request timed out"
        self._timed_out = True
        if connection.server.process.paused and connection.up.is_empty:
            self._world.count("kafka_stale_requests")
            self.connection_lost(why)
        else:
            connection.break_up(why)

    def _receive(self, data: bytes) -> None:
        if self._timed_out:
            return
        expected, request, timer, future = self._pending.popleft()
        timer.cancel()
        number, response = decoded_response(data, request.__api_key__, request.__version__)
        assert number == expected, f"response {number} arrived instead of {expected}"
        if not future.done():
            future.set_result(response)

    def connection_lost(self, why: str) -> None:
        while self._pending:
            _, _, timer, future = self._pending.popleft()
            timer.cancel()
            if not future.done():
                future.set_result(None)


class KafkaClient:
    """The client of one process. Without ``needs_newest``, it may use old request versions."""

    def __init__(
        self,
        world: World,
        process: Process,
        topics: Sequence[str],
        *,
        needs_newest: bool = False,
    ) -> None:
        self.world = world
        self.process = process
        versions = process.random.choice((NEWEST_VERSIONS, OLD_VERSIONS))
        self._versions = NEWEST_VERSIONS if needs_newest else versions
        self._topics = topics
        self._sockets: dict[str, _Socket] = {}
        self._topic_ids: dict[str, UUID | None] = {}
        self.hosts: dict[int, str] = {}
        self.leaders: dict[Place, Leader] = {}
        self.last_error = ""

    def send(
        self, host: str, api: str, *, timeout_s: float = REQUEST_TIMEOUT_S, **values: Any
    ) -> "asyncio.Future[Any]":
        """Send a request now. The result is the response, or None if the connection failed."""
        self.world.count(f"kafka_{api}")
        response = self.process.loop.create_future()
        socket = self._socket(host)
        if socket is None:
            self.last_error = f"{api}: no connection to {host}"
            response.set_result(None)
        else:
            socket.send(build_request(api, self._versions[api], values), timeout_s, response)
        return response

    def _socket(self, host: str) -> _Socket | None:
        socket = self._sockets.get(host)
        if socket is not None and socket.is_open:
            return socket
        network = self.world.network
        port = network.servers.get(f"{host}:{KAFKA_PORT}")
        if port is None or not (port.accepting and port.process.alive):
            return None
        if not network.reaches(self.process.host, host):
            return None
        socket = self._sockets[host] = _Socket(self.world, self.process, port)
        return socket

    def version(self, api: str) -> int:
        """The version in which this client sends a request."""
        return self._versions[api]

    def any_host(self) -> str:
        """A broker chosen at random."""
        return self.process.random.choice(self.world.brokers).host

    def failed(self, api: str, result: Any) -> bool:
        """True if there is no result or it has an error code, which is counted."""
        if result is not None and result.error_code:
            self.last_error = f"{api}: {result.error_code.name}"
            self.world.count(f"kafka_error_{result.error_code.name}")
        return result is None or bool(result.error_code)

    async def back_off(self) -> None:
        """Wait before a retry."""
        await asyncio.sleep(_BACKOFF_S * self.process.random.uniform(0.5, 1.5))

    async def refresh(self) -> None:
        """Back off, then update the metadata. A lower leader epoch is ignored (KIP-320)."""
        await self.back_off()
        response = await self.send(
            self.any_host(),
            "metadata",
            timeout_s=1.0,
            topics=[{"name": name, "topic_id": None} for name in self._topics],
            allow_auto_topic_creation=False,
            include_cluster_authorized_operations=False,
            include_topic_authorized_operations=False,
        )
        if response is None:
            return
        self.hosts.update((node.node_id, node.host) for node in response.brokers)
        for topic in response.topics:
            if self.failed("metadata", topic):
                continue
            self._topic_ids[topic.name] = getattr(topic, "topic_id", None)
            for one in topic.partitions:
                place = (topic.name, one.partition_index)
                known = self.leaders.get(place)
                if one.leader_id in self.hosts and (not known or one.leader_epoch >= known.epoch):
                    self.leaders[place] = Leader(self.hosts[one.leader_id], one.leader_epoch)

    def by_topic(self, field: str, entries: Iterable[tuple[Place, Any]]) -> list[dict[str, Any]]:
        """The topics of a request, each with the entries of its partitions under ``field``."""
        topics: dict[str, dict[str, Any]] = {}
        for (name, _), entry in entries:
            names = {"name": name, "topic": name, "topic_id": self._topic_ids.get(name)}
            topics.setdefault(name, {**names, field: []})[field].append(entry)
        return list(topics.values())

    def topic_name(self, topic: Any) -> str:
        """The name of a topic in a response, which has either that or the id."""
        name = getattr(topic, "name", None) or getattr(topic, "topic", None)
        return name or next(key for key, one in self._topic_ids.items() if one == topic.topic_id)

    async def find_coordinator(self, key: str, key_type: int = 0) -> str | None:
        """The host of the coordinator of a group or, with ``key_type`` 1, a transactional id."""
        found = await self.send(
            self.any_host(), "find_coordinator", key=key, key_type=key_type, coordinator_keys=(key,)
        )
        (found,) = getattr(found, "coordinators", (found,))
        return None if self.failed("find_coordinator", found) else found.host
