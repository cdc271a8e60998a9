"""The parts of a broker that the evaluation of alerts uses."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from random import Random
from typing import Protocol

from msgspec import Struct

from millstream.v1 import broker_service_pb2_grpc as broker_pb_grpc
from millstream.v1.broker_service_pb2 import SubscribedRecord
from millstream.v1.group_coordinator_service_pb2 import DescribeLagResponse
from millstream.v1.monitoring_service_pb2 import DescribeHealthResponse
from millstream.v1.queue_service_pb2 import ListQueuesResponse
from millstream_metadata.image import ALERT_STATE_TOPIC, Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import alert_evaluator_service_pb2_grpc as pb_grpc
from millstream_protocol.v1.partition_search_service_pb2 import ScanResult, ScanTask
from millstream_server.alerts.evaluator.config import AlertConfig
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.search.gather.context import SearchContext
from millstream_server.security.authorization.authorizer import Authorizer


class LocalLog(Protocol):
    """The only partition of an internal topic. The methods raise ServiceError, for example if this
    broker is not the leader."""

    def offsets(self) -> range:
        """Return the offsets of the committed records."""

    def epochs(self) -> list[int]:
        """Return the leader epochs of the log."""

    def read(self, offsets: range) -> AsyncIterator[list[SubscribedRecord]]:
        """Yield committed records in portions."""

    async def append(
        self, records: Sequence[tuple[bytes | None, bytes | None]], leader_epoch: int | None
    ) -> None:
        """Append keys and values as one batch with acks=all, if the leader epoch is current."""


class ClusterMonitor(Protocol):
    """Collects the state of the cluster. Callers share the responses, and must not change them."""

    async def lag_for_rules(self) -> DescribeLagResponse:
        """Return all groups with their partitions. The response reports any failure."""

    async def queues_for_rules(self) -> ListQueuesResponse:
        """Return all queues. The response reports any failure."""

    async def health_for_rules(self, owner: Caller) -> DescribeHealthResponse:
        """Run the health check with an owner's permissions. Raises ServiceError."""


class AlertContext(Struct, frozen=True, kw_only=True):
    """The same for all terms of a broker as the evaluator."""

    config: AlertConfig
    identity: NodeIdentity
    clock: Clock
    random: Random
    cluster: NodePlane
    authorizer: Authorizer
    search: SearchContext
    #: Passes a task to a search worker. Raises ServiceError.
    run_in_worker: Callable[[ScanTask], Awaitable[ScanResult]]
    state_log: LocalLog
    history_log: LocalLog
    #: Returns the stub of the broker with a node id. Raises ServiceError.
    stub: Callable[[Image, int], "pb_grpc.AlertEvaluatorServiceAsyncStub"]
    #: Returns the stub of this broker, which forwards calls to the leaders. Raises ServiceError.
    own_broker: Callable[[], "broker_pb_grpc.BrokerServiceAsyncStub"]
    #: A function, because the health check in turn asks the evaluator.
    monitor: Callable[[], ClusterMonitor]

    def leader_of(self, topic_name: str) -> int:
        """Return the node id of an internal topic's leader. Raises ServiceError."""
        topic = self.cluster.image.topic(topic_name)
        if topic is None or not topic.internal:
            raise ServiceError(Reason.UNKNOWN_TOPIC, f"{topic_name} does not exist yet")
        return self.search.routing.leader(topic, 0)

    def own_epoch(self) -> int | None:
        """Return the leader epoch of ``__alert_state`` if this broker leads it in the image."""
        topic = self.cluster.image.topic(ALERT_STATE_TOPIC)
        if topic is None or not topic.internal:
            return None
        partition = topic.partitions[0]
        return partition.leader_epoch if partition.leader_id == self.identity.node_id else None

    @property
    def console_url(self) -> str:
        """The address for the links in notifications."""
        return self.config.console_url or f"{self.config.scheme}://{self.identity.address}"
