"""The metadata service with the production consensus: real files, gRPC and elections."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.version import VersionLimit
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_raft.raft_messages import FIRST_ENTRY
from millstream_server.node.formatting.format import inspect_peers
from tests.fakes.metadata_cluster import CLUSTER_ID
from tests.fakes.metadata_quorum import Quorum
from tests.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
async def quorum(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Quorum]:
    made = Quorum(tmp_path, request.param)
    await asyncio.gather(*(made.start(node_id) for node_id, _ in made.voters))
    yield made
    for node_id in list(made.apps):
        await made.stop(node_id)


def create(name: str) -> pb.ExecuteRequest:
    return pb.ExecuteRequest(create_topic=public.CreateTopicRequest(name=name))


@pytest.mark.parametrize("quorum", [3], indirect=True)
async def test_writes_go_on_after_the_active_controller_stopped(quorum: Quorum) -> None:
    view = quorum.view()
    await view.start()
    try:
        epoch = await view.wait_registered()
        await view.execute(create("before"))
        active = quorum.active()
        assert active is not None
        await quorum.stop(active)
        after = await view.execute(create("after"), timeout_ms=20_000)
        image = await view.wait_for_version(after.version)
        assert image.topic_ids.keys() == {"before", "after"}
        assert image.controller_epoch >= 2
        assert await view.wait_registered() == epoch
        assert not image.nodes[50].fenced
        newest = await view.read_barrier()
        assert newest.version >= after.version
        await quorum.start(active)
        described = await view.describe_quorum()
        assert described.quorum.leader_id in quorum.apps
    finally:
        await view.stop()


@pytest.mark.parametrize("quorum", [3], indirect=True)
async def test_a_controller_that_stops_hands_over_before_it_is_gone(quorum: Quorum) -> None:
    view = quorum.view()
    await view.start()
    try:
        epoch = await view.wait_registered()
        active = quorum.active()
        assert active is not None
        controller_epoch = view.image.controller_epoch
        await quorum.stop(active)
        assert any(app.consensus.is_leader for app in quorum.apps.values())
        await until(lambda: quorum.active() is not None)
        written = await view.execute(create("after"), timeout_ms=20_000)
        image = await view.wait_for_version(written.version)
        assert image.controller_epoch > controller_epoch
        assert image.controller_id == quorum.active()
        assert await view.wait_registered() == epoch
    finally:
        await view.stop()


@pytest.mark.parametrize("quorum", [3], indirect=True)
async def test_metadata_nodes_exchange_their_versions(quorum: Quorum) -> None:
    view = quorum.view()
    await view.start()
    try:
        await view.wait_registered()
        described = (await view.describe_quorum()).quorum
        assert [(node.node_id, node.version) for node in described.nodes] == [
            (1, "0.0.0"),
            (2, "0.0.0"),
            (3, "0.0.0"),
        ]
    finally:
        await view.stop()


@pytest.mark.parametrize("quorum", [3], indirect=True)
async def test_formatting_learns_that_the_peers_of_a_lost_disk_have_a_log(quorum: Quorum) -> None:
    view = quorum.view()
    await view.start()
    try:
        await view.wait_registered()
        others = {node: address for node, address in quorum.voters if node != 1}
        logs = await inspect_peers(others)
        assert {log.node_id for log in logs} == {2, 3}
        assert {log.cluster_id for log in logs} == {CLUSTER_ID}
        assert all(log.last_index > FIRST_ENTRY.index for log in logs)
    finally:
        await view.stop()


@pytest.mark.parametrize("quorum", [1], indirect=True)
async def test_all_metadata_survives_a_restart(quorum: Quorum) -> None:
    view = quorum.view()
    await view.start()
    try:
        await view.wait_registered()
        written = await view.execute(create("kept"))
        image = await view.wait_for_version(written.version)
        topic_id = image.topic_ids["kept"]
        await quorum.stop(1)
        await quorum.start(1)
        more = await view.execute(create("more"))
        image = await view.wait_for_version(more.version)
        assert image.topic_ids["kept"] == topic_id
        assert image.controller_epoch == 2
        assert image.topics[topic_id].partitions[0].leader_id == 50
    finally:
        await view.stop()


async def test_a_new_cluster_has_the_latest_version_if_a_voter_stops_after_its_report(tmp_path):
    quorum = Quorum(tmp_path, 3)
    seen = []

    def awaited() -> set[frozenset[int]]:
        return {quorum.apps[node_id].consensus.status().awaited_voters for node_id in (1, 2)}

    try:
        await asyncio.gather(quorum.start(1), quorum.start(2))
        for app in quorum.apps.values():
            app.controller.on_activity(lambda _, one=app.controller: seen.append(one.image))
        await until(lambda: awaited() == {frozenset({3})})
        assert "until metadata node 3 reports" in str(quorum.apps[1].controller.not_controller())
        await quorum.start(3)
        await until(lambda: awaited() == {frozenset()})
        await quorum.stop(3)
        await until(quorum.active)
        image = seen[0] if seen else quorum.apps[quorum.active()].controller.image
        assert image.metadata_version == image.initial_metadata_version == LATEST_VERSION
    finally:
        for node_id in list(quorum.apps):
            await quorum.stop(node_id)


async def test_a_later_raise_of_the_metadata_version_waits_for_every_voter(tmp_path: Path) -> None:
    quorum = Quorum(tmp_path, 3)
    held = LATEST_VERSION - 1

    def limits() -> list[VersionLimit]:
        return [one for app in quorum.apps.values() for one in app.controller.version_limits()]

    def versions() -> set[int]:
        return {app.controller.image.metadata_version for app in quorum.apps.values()}

    try:
        await asyncio.gather(*(quorum.start(node_id, held) for node_id in (1, 2, 3)))
        await until(lambda: versions() == {held})
        for node_id in (1, 2):
            await quorum.stop(node_id)
            await quorum.start(node_id)
        await quorum.stop(3)
        await until(lambda: limits() == [VersionLimit(3, held, "disconnected")])
        await quorum.start(3, held)
        await until(lambda: limits() == [VersionLimit(3, held, "setting")])
        await quorum.stop(3)
        assert versions() == {held}
        await quorum.start(3)
        await until(lambda: versions() == {LATEST_VERSION})
    finally:
        for node_id in list(quorum.apps):
            await quorum.stop(node_id)
