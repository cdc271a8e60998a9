"""Opens and closes the outgoing streams of a metadata node as the members change."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from millstream_protocol.v1 import raft_pb2 as wire
from millstream_raft.membership.addresses import PeerRoute
from millstream_raft.network.transport import ChannelFactory, Events, Link
from millstream_raft.raft_config import RaftConfig
from millstream_raft.raft_messages import RaftEnvelope


class Links:
    """One ``Link`` for each route. Used on the event loop."""

    def __init__(
        self,
        hello: Callable[[int, PeerRoute], wire.RaftHello],
        events: Events,
        config: RaftConfig,
        channel_factory: ChannelFactory,
    ) -> None:
        """``hello`` returns the first message of a new stream to a node."""
        self._hello = hello
        self._events = events
        self._config = config
        self._channel_factory = channel_factory
        self._links: dict[int, tuple[PeerRoute, Link]] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def keep(self, routes: Mapping[int, PeerRoute]) -> None:
        """Keep a link for each of these routes, and close all other links."""
        for peer, (route, link) in list(self._links.items()):
            wanted = routes.get(peer)
            # Closing a link withdraws this node's announcement, which changes the other node's
            # route in turn. A link that already uses a wanted address therefore stays open.
            is_same_kind = wanted is not None and wanted.is_response == route.is_response
            if wanted is None or not (is_same_kind and link.adopt(wanted.addresses)):
                del self._links[peer]
                closing = asyncio.get_running_loop().create_task(link.stop())
                self._closing.add(closing)
                closing.add_done_callback(self._closing.discard)
        for peer, route in routes.items():
            if peer not in self._links:
                hello = partial(self._hello, peer, route)
                link = Link(
                    peer, route.addresses, hello, self._events, self._config, self._channel_factory
                )
                self._links[peer] = (route, link)
                link.start()

    def send(self, peer: int, envelope: RaftEnvelope) -> None:
        """Send a message. It is dropped if there is no connection to that node."""
        if peer in self._links:
            self._links[peer][1].send(envelope)

    async def stop(self) -> None:
        """Close all links."""
        self.keep({})
        await asyncio.gather(*self._closing)
