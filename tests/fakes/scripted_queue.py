"""A queue's coordinator in memory, which delivers, loses and fails whatever a test asks for."""

import asyncio
from collections import defaultdict, deque
from typing import Any

import grpc

from millstream import AsyncQueueConsumer, QueueConsumer, UnknownGroupError, UnknownTopicError
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import queue_service_pb2 as pb
from tests.waiting import until

TOPIC = "jobs"
ACCEPT, RELEASE = pb.ACKNOWLEDGE_TYPE_ACCEPT, pb.ACKNOWLEDGE_TYPE_RELEASE
REJECT, RENEW = pb.ACKNOWLEDGE_TYPE_REJECT, pb.ACKNOWLEDGE_TYPE_RENEW
GIVE_BACK = pb.ACKNOWLEDGE_TYPE_GIVE_BACK


def record(offset: int, value: bytes | None = b"work") -> broker.SubscribedRecord:
    """Return a record with the same timestamp as all others."""
    return broker.SubscribedRecord(offset=offset, timestamp_ms=1, value=value)


class ScriptedQueue:
    """It serves as the consumer's only channel, so nothing is sent over a network. It delivers each
    record once, unless the test adds it again."""

    def __init__(self, lock_duration_ms: int = 600_000) -> None:
        self.lock_duration_ms = lock_duration_ms
        self.attempts_max = 5
        self.node = metadata.Node(
            node_id=1, roles=[metadata.NODE_ROLE_BROKER], host="127.0.0.1", port=1
        )
        self.queue: pb.Queue | None = None
        self.problems: list[str] = []
        self.missing_topics: set[str] = set()
        self.lost_offsets: set[int] = set()
        # By the name of a method: all its requests, and the errors of its next calls.
        self.requests: dict[str, list[Any]] = defaultdict(list)
        self.faults: dict[str, deque[Exception]] = defaultdict(deque)
        self.applied: list[pb.Acknowledgement] = []
        self._waiting: deque[tuple[int, broker.SubscribedRecord]] = deque()

    def add(self, *offsets: int, attempt: int = 1, value: bytes | None = b"work") -> None:
        """Make records available."""
        self._waiting.extend([(attempt, record(offset, value)) for offset in offsets])

    def offsets(self, kind: int) -> list[int]:
        """Return the offsets for which this outcome has arrived, sorted."""
        return sorted(offset for one in self.outcomes(kind) for offset in one.offsets)

    def outcomes(self, kind: int) -> list[pb.Acknowledgement]:
        """Return the applied acknowledgements of one type."""
        return [one for one in list(self.applied) if one.type == kind]

    @property
    def has_left(self) -> bool:
        """True if the member's last call has left the group."""
        return bool(self.requests["Acknowledge"]) and self.requests["Acknowledge"][-1].leave

    def blocking(self, topics: Any = TOPIC, **arguments: Any) -> QueueConsumer:
        """Return a blocking consumer of this queue."""
        return QueueConsumer(topics, **self._arguments(arguments))

    def asynchronous(self, topics: Any = TOPIC, **arguments: Any) -> AsyncQueueConsumer:
        """Return an asyncio consumer of this queue."""
        return AsyncQueueConsumer(topics, **self._arguments(arguments))

    def _arguments(self, given: dict[str, Any]) -> dict[str, Any]:
        return {"group": "g", "retry_backoff_ms": 1, "open_channel": lambda *_: self, **given}

    # The methods of the service

    async def FindCoordinator(self, _: Any) -> Any:
        return metadata.FindCoordinatorResponse(node=self.node)

    async def DescribeTopics(self, request: Any) -> Any:
        self._check_topics(request.names)
        return metadata.DescribeTopicsResponse()

    async def DescribeQueue(self, _: Any) -> Any:
        if self.queue is None:
            raise UnknownGroupError("there is no such queue")
        return pb.DescribeQueueResponse(queue=self.queue)

    async def ConfigureQueue(self, request: Any) -> Any:
        self._check_topics(request.dead_letter_topics)
        self.queue = self.queue or pb.Queue()
        self.queue.dead_letter_topics.update(request.dead_letter_topics)
        for name, value in request.settings.items():
            self.queue.settings.add(name=name, value=value)
        return pb.ConfigureQueueResponse(settings=self.queue.settings)

    async def Receive(self, request: Any) -> Any:
        self._check_topics(request.topics)
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        await until(lambda: self._waiting or loop.time() - start_s >= request.wait_ms / 1000)
        response = pb.ReceiveResponse(
            lock_duration_ms=self.lock_duration_ms,
            waited_ms=int((loop.time() - start_s) * 1000),
            delivery_count_limit=self.attempts_max,
            problems=self.problems,
        )
        deliveries: dict[int, pb.Delivery] = {}
        for _ in range(min(request.max_records, len(self._waiting))):
            attempt, one = self._waiting.popleft()
            if attempt not in deliveries:
                deliveries[attempt] = response.deliveries.add(topic=TOPIC, delivery_count=attempt)
            deliveries[attempt].records.append(one)
        return response

    async def Acknowledge(self, request: Any) -> Any:
        response = pb.AcknowledgeResponse(lock_duration_ms=self.lock_duration_ms)
        for one in request.acknowledgements:
            response.results.add(lost_offsets=self.lost_offsets.intersection(one.offsets))
        self.applied += request.acknowledgements
        return response

    def _check_topics(self, names: Any) -> None:
        for name in self.missing_topics.intersection(names):
            raise UnknownTopicError("no such topic", details={"topic": name})

    # The methods of a channel

    def unary_unary(self, path: str, **_: Any) -> Any:
        name = path.rpartition("/")[2]

        async def call(request: Any, timeout: float) -> Any:
            self.requests[name].append(request)
            await asyncio.sleep(0)
            if self.faults[name]:
                raise self.faults[name].popleft()
            return await getattr(self, name)(request)

        return call

    def unary_stream(self, *_: Any, **__: Any) -> Any:
        return lambda request, **_: _Watch(request, self.missing_topics, self.node)

    def get_state(self) -> grpc.ChannelConnectivity:
        return grpc.ChannelConnectivity.READY

    async def close(self, *_: Any) -> None:
        """Do nothing, as there is no connection."""


class _Watch:
    """A metadata watch that reports the node, and each watched topic once it exists."""

    def __init__(
        self, request: metadata.WatchClusterRequest, missing: set[str], node: metadata.Node
    ) -> None:
        self._node = node
        self._unreported = set(request.topics)
        self._missing = missing
        self._version = 0

    async def read(self) -> metadata.WatchClusterResponse:
        await until(lambda: not self._version or self._unreported - self._missing, timeout_s=None)
        created = self._unreported - self._missing
        self._unreported -= created
        self._version += 1
        return metadata.WatchClusterResponse(
            version=self._version,
            complete=self._version == 1,
            cluster_id="scripted",
            nodes=[self._node],
            topics=[metadata.Topic(name=name, topic_id=name.encode()) for name in created],
            missing_topics=self._unreported,
        )

    def cancel(self) -> None:
        """Do nothing, as there is no connection."""
