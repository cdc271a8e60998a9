"""A member that polls a shard's state machine for its assignment."""

from msgspec.structs import replace

from millstream_server.coordinator.groups.handlers.membership import JoinRequest
from millstream_server.coordinator.groups.handlers.polling_membership import Poll
from millstream_server.coordinator.groups.state.group import GroupState
from millstream_server.coordinator.groups.state.records import MemberMetadata
from tests.fakes.group_shard import REBALANCE_MS


class Member:
    """Like a Kafka client, this member adopts a new epoch immediately and its partitions later. It
    resends its owned partitions only after a new assignment, a change or a failure."""

    def __init__(self, shard, member_id, instance_id="", rebalance_ms=REBALANCE_MS):
        self.shard, self.member_id = shard, member_id
        self.metadata = MemberMetadata(
            instance_id,
            assignor="uniform",
            session_timeout_ms=45_000,
            rebalance_timeout_ms=rebalance_ms,
        )
        self.topics = ("logs",)
        self.reset()

    def reset(self):
        self.epoch, self.reported, self.has_news = 0, None, False
        self.using = self.told = frozenset()

    def poll(self, *, lost=False):
        polling, now = self.shard.core.polling, self.shard.now
        if self.epoch:
            owned = None if self.using == self.reported else self.using
            poll = Poll(
                "g", self.member_id, self.epoch, self.metadata.instance_id, owned, self.topics
            )
            result = polling.heartbeat(poll, now)
        else:
            metadata = replace(self.metadata, topics=self.topics)
            result = polling.join(JoinRequest("g", self.member_id, 0, metadata), now)
        reply = self.shard.store(result)
        self.reported = None
        if not lost:
            self.epoch, self.reported = reply.member_epoch, self.using
            self.has_news |= reply.assigned not in (None, self.told)
            self.told = self.told if reply.assigned is None else reply.assigned
        return reply

    def reconcile(self):
        known = self.shard.topics.by_name
        usable = {known[name].topic_id for name in self.topics if name in known}
        self.using = frozenset(one for one in self.told if one[0] in usable)
        if self.has_news:
            self.has_news, self.reported = False, None

    def leave(self, *, temporary=False):
        shard = self.shard
        shard.store(
            shard.core.polling.leave("g", self.member_id, "", shard.now, temporary=temporary)
        )


def settle(shard, *members):
    for _ in range(10):
        for member in members:
            member.poll()
            member.reconcile()
        shard.wait(50)
    assert shard.group.state is GroupState.STABLE
    return members
