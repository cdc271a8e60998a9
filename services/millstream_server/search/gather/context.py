"""The parts of a broker that searches use."""

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct, field

from millstream_metadata.image import Image, TopicState
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_protocol.v1 import partition_search_service_pb2_grpc as pb_grpc
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.text.log_topics import LogTopics


class Routing(Protocol):
    """Finds topics and their leaders. The methods raise ServiceError."""

    node_id: int

    @property
    def image(self) -> Image:
        """The newest image that this node has."""

    async def refresh(self) -> None:
        """Wait until the image includes every committed change."""

    def leader(self, topic: TopicState, number: int) -> int:
        """Return the node id of a partition's leader."""


class LocalPartitions(Protocol):
    """This broker's own `PartitionSearchService`."""

    async def get_log_ranges(
        self, request: pb.GetLogRangesRequest, caller: Caller
    ) -> pb.GetLogRangesResponse:
        """Return the readable offsets of partitions."""

    async def search_span(
        self, request: pb.SearchSpanRequest, caller: Caller
    ) -> pb.SearchSpanResponse:
        """Scan a chunk, or divide it. Raises ServiceError."""


class SearchContext(Struct, frozen=True):
    """The state that all searches of a broker share. ``BrokerConfig`` documents the limits."""

    clock: Clock
    routing: Routing
    local: LocalPartitions
    # Returns the stub of the broker with a node id. Raises ServiceError.
    stub: Callable[[Image, int], "pb_grpc.PartitionSearchServiceAsyncStub"]
    log_topics: LogTopics
    searches_max: int
    memory_bytes: int
    failover_ms: int
    forward_timeout_ms: int
    # The partitions for which a search has recently waited in vain, by topic id, number and leader
    # epoch. Each has the monotonic time until which other searches wait only briefly for it.
    unavailable_until_ms: dict[tuple[bytes, int, int], int] = field(default_factory=dict)
