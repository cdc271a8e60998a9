"""How a coordinator that takes over a shard treats the existing leases and members."""

import asyncio

from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.membership import JoinRequest
from millstream_server.coordinator.groups.state.record_codec import decode_record, encode_record
from millstream_server.coordinator.groups.state.records import MemberMetadata
from millstream_server.coordinator.groups.state.topics import TopicIndex, TopicInfo
from millstream_server.coordinator.shards.state_machine import Moment
from tests.fakes.coordinator_node import QUICK, CoordinatorCluster, CoordinatorNode
from tests.fakes.group_world import Observer


async def test_a_lease_from_before_a_restart_does_not_count() -> None:
    cluster = CoordinatorCluster()
    async with CoordinatorNode(cluster) as node:
        # The controller does not know of the restart yet. These leases belong to the previous
        # process, which may still be serving its members.
        image = cluster.metadata.image
        before = replace(image.nodes[1], incarnation_id=b"before the start")
        cluster.metadata.change(replace(image, nodes={**image.nodes, 1: before}))
        cluster.lease(1)
        await asyncio.sleep(0.1)
        assert node.app.calls.serves("any group") is False
        cluster.register(node.identity)
        async with asyncio.timeout(5):
            while not node.app.calls.serves("any group"):  # noqa: ASYNC110
                await asyncio.sleep(0.01)


def test_a_new_owner_gives_each_member_its_own_session_timeout() -> None:
    topics = TopicIndex([TopicInfo(b"t" * 16, "a", 1)])
    former, owner = (GroupShard(QUICK, Observer(), lambda: "m", lambda: topics) for _ in range(2))
    former.loaded(Moment(0, Timeline(0)))
    timeout_ms = 20 * QUICK.session_timeout_ms
    metadata = MemberMetadata(topics=("a",), session_timeout_ms=timeout_ms)
    joined = former.membership.join(JoinRequest("g", "", 0, metadata), 1, Moment(0, Timeline(0)))
    for record in joined.records:
        owner.apply(decode_record(*encode_record(record)))
    owner.loaded(Moment(0, Timeline(0)))
    for now_ms in range(0, timeout_ms, 500):
        list(owner.fire(Moment(now_ms, Timeline(now_ms))))
    assert "m" in owner.state.groups["g"].members
    list(owner.fire(Moment(timeout_ms, Timeline(timeout_ms))))
    assert "g" not in owner.state.groups or not owner.state.groups["g"].members
