"""A node switches to another metadata node if the followed one hangs or is behind the quorum."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Sequence
from typing import NoReturn

from msgspec.structs import replace

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from millstream_raft.fail_stop import exit_process
from millstream_raft.interfaces import FailStop
from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.metadata_plane import NodeRegistration
from millstream_server.cluster.session.followed_image import FollowedImage
from millstream_server.cluster.session.image_follower import ImageFollower
from millstream_server.cluster.session.known_history import KnownHistory
from millstream_server.cluster.session.metadata_channels import MetadataChannels
from millstream_server.cluster.session.view import ClusterView
from millstream_server.runtime.system.production import SystemClock
from tests.fakes import metadata_images as images
from tests.fakes.image_servers import ImageServer, image_servers
from tests.fakes.metadata_cluster import METADATA_NODE_ID, identity, running_cluster

# Longer than a busy machine delays a pulse.
LIMIT_MS = 1_000


def history(length: int) -> list[Image]:
    made = [images.running_image(1)]
    for _ in range(length):
        step = images.command(take_producer_id=command_pb.TakeProducerId())
        made.append(images.after(made[-1], step))
    return made


@contextlib.asynccontextmanager
async def following(
    servers: Sequence[ImageServer], fail_stop: FailStop = exit_process
) -> AsyncIterator[tuple[FollowedImage, ImageFollower]]:
    """A follower that starts with the first server."""
    channels = MetadataChannels(list(enumerate([one.address for one in servers], 1)))
    followed = FollowedImage(10)
    follower = ImageFollower(
        followed,
        channels,
        identity(50, servers[0].port, {"broker"}, b"i" * 16),
        KnownHistory(),
        ClusterConfig(reconnect_ms_min=5, image_age_ms_max=LIMIT_MS),
        random.Random(1),
        fail_stop,
    )
    task = asyncio.create_task(follower.run())
    try:
        yield followed, follower
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        assert task.cancelled()
        await channels.close()


async def test_a_node_that_hangs_is_replaced_and_the_image_does_not_go_back() -> None:
    made = history(5)
    async with image_servers(2) as (hung, other):
        hung.image, other.image = made[3], made[1]
        async with following((hung, other)) as (followed, _):
            await followed.wait_for_version(made[3].version, 5_000)
            hung.pulses.clear()
            async with asyncio.timeout(10):
                await other.watched.wait()
            seen: list[int] = []
            followed.subscribe(lambda delta: seen.append(delta.image.version))
            other.image = made[5]
            other.watched.clear()
            other.pulses.clear()  # it hangs too, so the newer image comes from the third attempt
            hung.image = made[4]
            hung.pulses.set()
            await followed.wait_for_version(made[4].version, 10_000)
            assert seen == sorted(seen)
            assert seen[0] == made[3].version


async def test_a_node_that_sends_no_image_is_replaced() -> None:
    (image,) = history(0)
    async with image_servers(1) as (good,):
        good.image = image
        silent = await asyncio.start_server(lambda reader, writer: None, "127.0.0.1", 0)
        mute = ImageServer()
        mute.port = silent.sockets[0].getsockname()[1]
        mute.address = f"127.0.0.1:{mute.port}"
        async with following((mute, good)) as (followed, _):
            await followed.wait_for_version(image.version, 5_000)
        silent.close()


async def test_a_node_that_is_behind_is_replaced_by_the_given_one() -> None:
    made = history(1)
    async with image_servers(3) as (behind, third, newest):
        behind.image, newest.image = made
        async with following((behind, third, newest)) as (followed, follower):
            await followed.wait_for_version(made[0].version, 5_000)
            follower.switch_to(newest.address)
            await followed.wait_for_version(made[1].version, 5_000)
            assert third.watches == 0
            follower.switch_to(newest.address)  # this is the node that is behind
            async with asyncio.timeout(10):
                while behind.watches + third.watches < 2:  # noqa: ASYNC110 - either one
                    await asyncio.sleep(0.01)


async def test_a_session_survives_the_isolation_of_the_node_that_was_followed() -> None:
    """The followed node still sends pulses but receives no updates. The controller's responses
    reveal this."""
    async with running_cluster(session_timeout_ms=6_000) as cluster, image_servers(1) as (alone,):
        alone.leader_address = cluster.address
        view = ClusterView(
            identity(1, alone.port, {"broker"}, b"i" * 16),
            ((METADATA_NODE_ID, cluster.address), (METADATA_NODE_ID + 1, alone.address)),
            clock=ClusterClock(SystemClock()),
            random=random.Random(1),
            config=ClusterConfig(
                session_timeout_ms=6_000, reconnect_ms_min=5, image_age_ms_max=LIMIT_MS
            ),
            registration=NodeRegistration(directory_id=b"d" * 16),
        )
        await view.start()
        try:
            await view.wait_registered(timeout_ms=10_000)
            assert alone.watches == 1
            alone.image = view.image
            alone.watched.clear()
            view._follower.switch_to(alone.address)
            async with asyncio.timeout(10):
                await alone.watched.wait()
            written = await view.execute(
                pb.ExecuteRequest(create_topic=public.CreateTopicRequest(name="new")),
                timeout_ms=5_000,
            )
            image = await view.wait_for_version(written.version, timeout_ms=5_000)
            assert "new" in image.topic_ids
            assert view.in_session()
            assert not image.nodes[1].fenced
        finally:
            await view.stop()


async def test_a_node_stops_if_the_metadata_version_is_too_new_for_it() -> None:
    reason: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def stop(why: str) -> NoReturn:
        reason.set_result(why)
        raise asyncio.CancelledError

    async with image_servers(1) as (server,):
        server.image = replace(images.image_with(1), metadata_version=LATEST_VERSION + 1)
        async with following((server,), stop) as (followed, _):
            assert "upgrade this node" in await asyncio.wait_for(reason, 60)
            assert followed.image.version == 0


async def test_following_continues_after_the_channel_was_closed() -> None:
    made = history(1)
    async with image_servers(1) as (server,):
        server.image = made[0]
        async with following((server,)) as (followed, follower):
            await followed.wait_for_version(made[0].version, 30_000)
            server.image = made[1]
            await follower._channels.close()  # as when the node gets another address
            await followed.wait_for_version(made[1].version, 30_000)
