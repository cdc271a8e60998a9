"""Channels to other nodes: opened once, replaced when an address changes, limited in number."""

from collections.abc import Sequence
from typing import Any

import grpc

from millstream_server.runtime.network.channels import NodeChannels, dialling_itself_at


class OpenedChannel:
    def __init__(self, node_id: int, address: str) -> None:
        self.node_id = node_id
        self.address = address
        self.closed = False
        self.state = grpc.ChannelConnectivity.READY

    def get_state(self) -> grpc.ChannelConnectivity:
        return self.state

    async def close(self, grace: float | None = None) -> None:
        self.closed = True


class Dialled:
    """Records the calls of ``Dial``."""

    def __init__(self) -> None:
        self.opened: list[OpenedChannel] = []

    def __call__(self, node_id: int, address: str, options: Sequence[Any]) -> Any:
        self.opened.append(OpenedChannel(node_id, address))
        return self.opened[-1]


async def test_a_node_is_dialled_once_and_by_its_id() -> None:
    dialled = Dialled()
    channels = NodeChannels(dialled)
    assert channels.to(7, "a:1") is channels.to(7, "a:1")
    assert [(one.node_id, one.address) for one in dialled.opened] == [(7, "a:1")]
    await channels.close()
    assert dialled.opened[0].closed


async def test_a_node_that_moved_gets_a_new_channel_and_the_old_one_is_closed() -> None:
    dialled = Dialled()
    channels = NodeChannels(dialled)
    channels.to(7, "a:1")
    channels.to(7, "b:1")
    await channels.close()
    assert [one.address for one in dialled.opened] == ["a:1", "b:1"]
    assert all(one.closed for one in dialled.opened)


async def test_a_channel_that_cannot_connect_is_replaced_so_that_the_name_is_resolved_again() -> (
    None
):
    dialled = Dialled()
    channels = NodeChannels(dialled, failing_s_max=0)
    channels.to(7, "a:1")
    dialled.opened[0].state = grpc.ChannelConnectivity.TRANSIENT_FAILURE
    assert channels.to(7, "a:1") is channels.to(7, "a:1") is dialled.opened[1]
    await channels.close()
    assert all(one.closed for one in dialled.opened)


async def test_two_nodes_with_the_same_address_have_separate_channels() -> None:
    channels = NodeChannels(Dialled())
    assert channels.to(7, "a:1") is not channels.to(8, "a:1")
    await channels.close()


async def test_at_the_limit_the_least_recently_used_channel_is_closed() -> None:
    dialled = Dialled()
    channels = NodeChannels(dialled, channels_max=2)
    for node_id in (1, 2, 1, 3):
        channels.to(node_id, f"host{node_id}:1")
    kept = channels.to(1, "host1:1")
    assert kept is dialled.opened[0]
    await channels.close()
    assert [one.node_id for one in dialled.opened] == [1, 2, 3]


async def test_a_node_reaches_itself_where_it_listens_and_others_where_they_advertise() -> None:
    dialled = Dialled()
    channels = NodeChannels(dialling_itself_at("127.0.0.1:9092", 7, dialled))
    channels.to(7, "outside:19092")
    channels.to(8, "other:9092")
    await channels.close()
    assert [one.address for one in dialled.opened] == ["127.0.0.1:9092", "other:9092"]
