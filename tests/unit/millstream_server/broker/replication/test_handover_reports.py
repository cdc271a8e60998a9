"""A leader that hands a partition over rejects writes, and waits for a limited time."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.image import Handover
from millstream_protocol.errors import Reason
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request, with_config
from tests.fakes.cluster import FakeMetadata
from tests.waiting import until


@pytest.fixture
async def leader(metadata: FakeMetadata, tmp_path: Path) -> AsyncIterator[BrokerNode]:
    node = BrokerNode(metadata, tmp_path, config=with_config(handover_wait_ms=50))
    await node.start()
    metadata.register(2, node.port)
    yield node
    await node.stop()


async def error_of_write(node: BrokerNode, acks: pb.Acks.ValueType) -> int:
    request = produce_request(node.metadata.image.topic_ids["logs"], batch_of(b"a"), acks=acks)
    (response,) = [one async for one in node.stub.Produce([request])]
    return response.results[0].error


async def test_a_follower_that_never_catches_up_is_reported(leader: BrokerNode) -> None:
    leader.metadata.create_topic("logs", [1], replicas=[(1, 2)])
    await leader.until_leading("logs")
    assert not await error_of_write(leader, pb.ACKS_LEADER)
    leader.metadata.change_partition("logs", 0, handover=Handover(2))
    await until(lambda: leader.view.executed)
    (report,) = leader.view.executed[0].report_handovers.handovers
    assert report.lagging_replica_ids == [2]
    with capture_logs() as lines:
        await leader.stop()
    assert any(line["event"].startswith("stopping with unreplicated records") for line in lines)


async def test_writes_are_rejected_except_with_acks_all_and_no_controller(
    leader: BrokerNode,
) -> None:
    await leader.lead("logs")
    leader.metadata.change_partition("logs", 0, handover=Handover())
    await until(lambda: leader.view.executed)
    for acks in (pb.ACKS_LEADER, pb.ACKS_ALL):
        assert await error_of_write(leader, acks) == Reason.NOT_LEADER.number
    leader.view.session = False
    assert await error_of_write(leader, pb.ACKS_LEADER) == Reason.NOT_LEADER.number
    assert not await error_of_write(leader, pb.ACKS_ALL)
