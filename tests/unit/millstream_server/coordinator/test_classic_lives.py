"""Random runs of a classic group, with lost responses, restarts, compaction and failovers."""

from random import Random

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.coordinator.groups.handlers.classic_membership import ClaimedMember, IdGiven
from millstream_server.coordinator.groups.handlers.classic_rebalancing import ClassicJoinReply
from millstream_server.coordinator.groups.state.group import GroupState
from tests.fakes.classic_shard import ClassicShard
from tests.fakes.group_shard import REBALANCE_MS


class Member:
    """Behaves like a Kafka client. ``told`` holds the protocol of each generation that was seen."""

    def __init__(self, shard, instance_id, told, random):
        self.shard, self.instance_id, self.told = shard, instance_id, told
        self.options = {
            "names": random.choice(["a", "ab", "ba"]),
            "two_steps": random.random() < 0.7,
            "can_skip": random.random() < 0.5,
        }
        self.member_id = ""
        self.joined = self.ticket = self.assignment = None

    def step(self):
        try:
            if self.ticket is None:
                self.ask()
            elif self.ticket in self.shard.answers:
                ticket, self.ticket = self.ticket, None
                self.hear(self.shard.answers[ticket])
        except ServiceError as refusal:
            self.hear(refusal)

    def ask(self):
        joined = self.joined
        if joined is None:
            self.assignment = None
            self.ticket = self.shard.join(self.member_id, self.instance_id, **self.options)
        elif self.assignment is None:
            given = {
                key: f"{joined.generation} {instance_id or key}".encode()
                for key, instance_id, _ in joined.members
            }
            self.ticket = self.shard.sync(joined, given)
        elif self.shard.must_join(joined, self.instance_id):
            self.joined = None

    def hear(self, answer):
        if isinstance(answer, ServiceError):
            self.joined = None
            if answer.reason not in ("REBALANCE_IN_PROGRESS", "ILLEGAL_GENERATION"):
                assert answer.reason == "UNKNOWN_MEMBER"
                self.member_id = ""
        elif isinstance(answer, IdGiven):
            self.member_id = answer.member_id
        elif isinstance(answer, ClassicJoinReply):
            self.joined, self.member_id = answer, answer.member_id
            assert answer.protocol in self.options["names"]
            assert self.told.setdefault(answer.generation, answer.protocol) == answer.protocol
        else:
            self.assignment = answer.assignment.decode()
            name = self.instance_id or self.member_id
            assert self.assignment == f"{self.joined.generation} {name}"

    def may_commit(self):
        if self.joined is None:
            return False
        try:
            sender = ClaimedMember("g", self.member_id, self.joined.generation, self.instance_id)
            self.shard.core.classic.check_commit(sender, self.shard.now)
        except ServiceError:
            return False
        return True


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_members_get_what_the_leader_of_their_generation_gave_them_and_the_group_settles(seed):
    random, shard, told = Random(seed), ClassicShard(), {}
    members = [Member(shard, one, told, random) for one in ("", "", "x", "y")]
    for _ in range(1_000):
        at, luck = random.randrange(len(members)), random.random()
        member = members[at]
        if luck < 0.82:
            member.step()
        elif luck < 0.93:
            shard.wait(random.choice([10, 50, 100, 100, 700]))
        elif luck < 0.95:
            member.ticket = None
        elif luck < 0.96:
            if member.may_commit():
                assert member.joined.generation == max(told)
        elif luck < 0.98:
            if luck < 0.97 and shard.group and member.member_id in shard.group.classic_members:
                shard.leave(member.member_id)
            members[at] = Member(shard, member.instance_id, told, random)
        else:
            shard.compact()
            stored, syncs = len(shard.log), member.joined and not member.ticket
            member.step()
            # The last request is lost, or is stored without a response. A SyncGroup may be stored
            # only in part.
            ends = range(stored, len(shard.log) + 1) if syncs else (stored, len(shard.log))
            del shard.log[random.choice(ends) :]
            shard.take_over()
            for one in members:
                one.ticket = None
    for _ in range(2 * REBALANCE_MS // 50):
        shard.wait(50)
        for member in members:
            member.step()
    assert shard.group.state is GroupState.STABLE
    assert shard.group.classic_members.keys() == {one.member_id for one in members}
    assert all(one.assignment and one.may_commit() for one in members)
    shard.wait(REBALANCE_MS)
    shard.compact()
    assert (shard.group.state, len(shard.log)) == (GroupState.EMPTY, 1)
    assert len(shard.core.sessions.timers) == 0
