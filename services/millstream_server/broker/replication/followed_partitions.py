"""The follower's side of replication on one broker, with one link to each leader."""

import asyncio
from random import Random

from millstream_metadata.image import PartitionState
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replication.bulk_writes import BulkWrites
from millstream_server.broker.replication.followed_partition import FollowedPartition
from millstream_server.broker.replication.leader_link import Connect, Disconnect, LeaderLink


class FollowedPartitions:
    """All partitions that this broker follows. All methods run on the event loop."""

    def __init__(
        self,
        context: BrokerContext,
        cluster_id: str,
        connect: Connect,
        disconnect: Disconnect,
        random: Random,
    ) -> None:
        self._context = context
        self._cluster_id = cluster_id
        self._connect = connect
        self._disconnect = disconnect
        self._random = random
        self._bulk_writes = BulkWrites(context.clock)
        self._copies: set[asyncio.Task[None]] = set()
        self._links: dict[int, LeaderLink] = {}
        self._followed: dict[tuple[bytes, int], tuple[FollowedPartition, LeaderLink]] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def follow(self, replica: Replica, state: PartitionState) -> None:
        """Replicate a partition from its leader, which must be another node."""
        assert state.leader_id is not None
        key = (replica.state.topic_id, replica.state.number)
        known = self._followed.get(key)
        if known is not None:
            followed, link = known
            if followed.replica is replica and followed.leader_epoch == state.leader_epoch:
                link.check_node_epoch()
                followed.mode_may_have_changed()
                followed.isr_may_have_changed()
                return
        link = self._link(state.leader_id)
        followed = FollowedPartition(
            replica, self._context, self._bulk_writes, self._copies, state.leader_epoch
        )
        self.leave(key, but=link)
        self._followed[key] = (followed, link)
        link.follow(followed)

    def leave(self, key: tuple[bytes, int], *, but: LeaderLink | None = None) -> None:
        """Stop replicating a partition. Records that are already staged are still written. A link
        that has no partitions left is closed, unless it is ``but``, which is about to get
        another."""
        known = self._followed.pop(key, None)
        if known is None:
            return
        followed, link = known
        link.leave(followed)
        if link.idle and link is not but:
            self._links.pop(link.leader_id, None)
            closing = asyncio.ensure_future(link.close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    def start_may_have_moved(self, key: tuple[bytes, int]) -> None:
        """Report to the leader, if this broker follows a partition that retention has shortened."""
        if (known := self._followed.get(key)) is not None:
            known[0].start_may_have_moved()

    def _link(self, leader_id: int) -> LeaderLink:
        link = self._links.get(leader_id)
        if link is None:
            link = self._links[leader_id] = LeaderLink(
                leader_id,
                self._context,
                self._cluster_id,
                self._connect,
                self._disconnect,
                self._random,
            )
        return link

    async def close(self) -> None:
        """Close the sessions with all leaders, and end the copies of their files."""
        links = list(self._links.values())
        self._links = {}
        self._followed.clear()
        await asyncio.gather(*(link.close() for link in links), *self._closing)
        for copy in self._copies:
            copy.cancel()
        await asyncio.gather(*self._copies, return_exceptions=True)
