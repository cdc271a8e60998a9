"""The logs of a broker's new partitions are created together, and clients wait for them."""

import asyncio
import errno

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.storage.model.log_key import LogKey
from tests.fakes.broker_node import BrokerNode
from tests.fakes.cluster import FakeMetadata


async def test_the_more_partitions_wait_the_later_clients_ask_again(
    broker: BrokerNode, metadata: FakeMetadata
) -> None:
    topic_id = metadata.create_topic("many", [1] * 600)
    delays = []
    async with asyncio.timeout(30):
        while not delays or delays[-1]:
            await asyncio.sleep(0.005)
            try:
                broker.app.replicas.find_any(topic_id, 599)
            except ServiceError as refusal:
                delays.append(refusal.retry_after_ms)
            else:
                break
    assert max(delays) >= 500
    assert delays[1:] == sorted(delays[1:], reverse=True)
    assert len(set(delays)) > 2


class _NoRoomForOne(SystemFiles):
    """A disk that has no space for the log of partition 1."""

    def make_directory(self, path: str, *, private: bool = False) -> None:
        key = LogKey.of_folder(path.rpartition("/")[2])
        if key is not None and key.partition == 1:
            raise OSError(errno.ENOSPC, "no space left on device")
        super().make_directory(path)


async def test_a_log_that_cannot_be_made_holds_up_no_other(start_broker) -> None:
    broker = await start_broker(files=_NoRoomForOne())
    topic_id = broker.metadata.create_topic("logs", [1, 1, 1])
    async with asyncio.timeout(10):
        while len(broker.app.replicas.by_key) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    assert {number for _, number in broker.app.replicas.by_key} == {0, 2}
    with pytest.raises(ServiceError, match="opening"):
        broker.app.replicas.find_any(topic_id, 1)
