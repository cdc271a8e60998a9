"""A follower finds its leader after it has connected to another node by mistake."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from millstream.transport import channel
from millstream.transport.resolver import Addresses, resolve
from tests.fakes.broker_node import BrokerNode
from tests.fakes.cluster import FakeMetadata
from tests.fakes.scripted_leader import ScriptedLeader
from tests.waiting import until


@pytest.fixture
async def nodes(
    metadata: FakeMetadata, leader: ScriptedLeader, tmp_path: Path
) -> AsyncIterator[list[BrokerNode]]:
    """Nodes 1 and 3. The leader is node 2."""
    started = [BrokerNode(metadata, tmp_path / f"node-{n}", node_id=n) for n in (1, 3)]
    for node in started:
        await node.start()
    yield started
    for node in started:
        await node.stop()


async def test_a_follower_resolves_the_leader_s_name_again_if_it_led_to_another_node(
    metadata: FakeMetadata,
    leader: ScriptedLeader,
    nodes: list[BrokerNode],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    stale = {leader.port: nodes[1].port}

    async def resolve_stale_once(host: str, port: int) -> Addresses:
        return await resolve(host, stale.pop(port, port))

    monkeypatch.setattr(channel, "resolve", resolve_stale_once)
    metadata.create_topic("logs", [2], replicas=[(2, 1)])
    await until(lambda: bool(leader.hellos))
    assert not stale
    assert leader.hellos[0].follower_id == 1
