"""Sends the requests of classic members to a shard's state machine."""

from millstream_server.coordinator.groups.handlers.classic_membership import (
    ClaimedMember,
    ClassicJoin,
)
from millstream_server.coordinator.groups.state.consumer_protocol import encode_subscription
from millstream_server.coordinator.groups.state.records import ClassicMember, MemberMetadata
from tests.fakes.group_shard import REBALANCE_MS, SESSION_MS, StoredShard

SUBSCRIPTION = encode_subscription(["logs"])


def sender(joined, instance_id=""):
    return ClaimedMember("g", joined.member_id, joined.generation, instance_id)


class ClassicShard(StoredShard):
    """``join`` and ``sync`` return a ticket for ``answers``."""

    def join(
        self,
        member_id="",
        instance_id="",
        *,
        names=("range",),
        data=SUBSCRIPTION,
        kind="consumer",
        two_steps=False,
        can_skip=True,
    ):
        metadata = MemberMetadata(
            instance_id, "client", session_timeout_ms=SESSION_MS, rebalance_timeout_ms=REBALANCE_MS
        )
        member = ClassicMember(metadata, tuple((name, data) for name in names))
        request = ClassicJoin("g", member_id, kind, member, two_steps, can_skip)
        ticket = next(self.numbers)
        if reply := self.store(self.core.classic.join(request, ticket, self.now)):
            self.answers[ticket] = reply
        return ticket

    def sync(self, joined, assignments=None, **more):
        ticket = next(self.numbers)
        self.store(
            self.core.classic.sync(sender(joined), assignments or {}, ticket, self.now, **more)
        )
        return ticket

    def must_join(self, joined, instance_id=""):
        """Send a heartbeat, and return whether the member must rejoin."""
        return self.store(self.core.classic.heartbeat(sender(joined, instance_id), self.now))

    def leave(self, member_id, instance_id=""):
        self.store(self.core.classic.leave("g", member_id, instance_id, self.now))

    def gathered(self, *instance_ids, **options):
        """Return the members of a first generation without assignments. The first is the leader."""
        tickets = [self.join("", one, **options) for one in instance_ids]
        self.wait(self.config.classic_gathering_ms)
        return [self.answers[ticket] for ticket in tickets]

    def stable(self, *instance_ids, **options):
        """Form a stable group, in which each member's assignment is its own id."""
        members = self.gathered(*instance_ids, **options)
        for member in members:
            self.sync(member, {one.member_id: one.member_id.encode() for one in members})
        return members

    def wait_with_heartbeats(self, duration_ms, *members):
        for _ in range(duration_ms // 500):
            for member in members:
                self.must_join(member)
            self.wait(500)
