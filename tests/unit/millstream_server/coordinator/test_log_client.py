"""The coordinator's connections to the brokers that lead its shards' partitions."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

import grpc
import pytest

from millstream_metadata.image import OFFSETS_TOPIC
from millstream_server.coordinator.shards.log_client import BrokerChannels
from millstream_server.coordinator.shards.log_interfaces import LogUnavailable
from millstream_server.runtime.network.channels import NodeChannels
from millstream_server.runtime.rpc.grpc_server import STREAMS_MAX
from tests.fakes.cluster import FakeMetadata

SHARDS = 2_500
STREAMS_PER_SHARD = 2


class Channel:
    closed = False

    def get_state(self) -> grpc.ChannelConnectivity:
        return grpc.ChannelConnectivity.READY

    async def close(self, _: float | None = None) -> None:
        self.closed = True


async def test_no_connection_gets_more_streams_than_a_server_accepts() -> None:
    opened: list[Any] = []

    def dial(node_id: int, address: str, options: Sequence[Any]) -> Any:
        opened.append(Channel())
        return opened[-1]

    metadata = FakeMetadata()
    metadata.register(1, 9092)
    topic_id = metadata.create_topic(OFFSETS_TOPIC, [1] * SHARDS)
    channels = BrokerChannels(lambda: NodeChannels(dial))
    used = Counter(
        channels.shard_leader(metadata.image, topic_id, shard) for shard in range(SHARDS)
    )
    most = STREAMS_MAX
    assert max(used.values()) * STREAMS_PER_SHARD < most
    assert len(opened) == len(used) < 10
    _, plain = channels.leader(metadata.image, topic_id, 0)
    assert plain not in used
    with pytest.raises(LogUnavailable):
        channels.shard_leader(metadata.image, topic_id, SHARDS)
    await channels.close()
    assert all(channel.closed for channel in opened)
