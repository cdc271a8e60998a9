"""Kills and partitions metadata nodes while a change of the members is in progress."""

import asyncio
import random
from collections import Counter
from collections.abc import Coroutine
from dataclasses import dataclass, field
from enum import Enum
from itertools import permutations, product
from typing import Any

from millstream_server.local_cluster import NodePlan
from tools.campaigns.faults.links import Link, LinkProxies, LinkRule
from tools.campaigns.raft.members import Members

# Without this delay, a membership entry is committed before a fault can strike.
_SLOW = LinkRule(delay_ms=20)
_CUT = LinkRule(cut=True)
_LASTING_S = (0.5, 4.0)
_REQUEST_S = 0.2
_POLL_S = 0.005
_STRIKES_MAX = 3


class Harm(Enum):
    """What happens to the victims of a fault."""

    KILL = "kill"
    ISOLATE = "isolate"
    CUT_OUTGOING = "cut the output of"
    CUT_INCOMING = "cut the input of"


class Victims(Enum):
    """The nodes that a fault strikes. The subject is the node that is added, removed or moved."""

    LEADER = "the leader"
    SUBJECT = "the subject"
    BOTH = "the leader and the subject"
    OTHER = "another voter"
    ALL = "all metadata nodes"


class Moment(Enum):
    """When a fault strikes."""

    BEFORE = "just before the request"
    REQUEST = "soon after the request"
    FIRST_ENTRY = "at the first membership entry"
    LAST_ENTRY = "at the last membership entry"


_VICTIM_WEIGHTS = dict(zip(Victims, (4, 3, 2, 1, 1), strict=True))
_MOMENT_WEIGHTS = dict(zip(Moment, (1, 2, 3, 3), strict=True))


@dataclass
class Strikes:
    """The faults that were injected, and how they relate to the changes."""

    by_kind: Counter[str] = field(default_factory=Counter)
    kills: int = 0
    # Faults that were already active when the request was sent.
    before_request: int = 0
    # Faults that took effect after the request was sent, and before it was acknowledged.
    mid_change: int = 0
    # The part of ``mid_change`` for which the leader had just reported an uncommitted membership.
    at_uncommitted_entry: int = 0
    # Faults that took effect only after the change was acknowledged.
    too_late: int = 0

    @property
    def overlapping(self) -> int:
        """The number of faults that were active while a change was in progress."""
        return self.before_request + self.mid_change

    def figures(self) -> dict[str, Any]:
        """Return the figures for the result line."""
        return {
            "overlapping": self.overlapping,
            "before_request": self.before_request,
            "mid_change": self.mid_change,
            "at_uncommitted_entry": self.at_uncommitted_entry,
            "too_late": self.too_late,
            "by_kind": dict(sorted(self.by_kind.items())),
        }


@dataclass(frozen=True, slots=True)
class _Fault:
    harm: Harm
    victims: Victims
    moment: Moment
    delay_s: float
    lasting_s: float
    # Whether a partition also separates the victims from the brokers and coordinators. Clients
    # always reach them, so that they would notice stale reads.
    is_total: bool
    # Selects the victim among the other voters.
    pick: int


class ChangeFaults:
    """Runs changes under seeded faults. Without ``links``, every fault is a kill."""

    def __init__(self, members: Members, seed: int, links: LinkProxies | None = None) -> None:
        self.strikes = Strikes()
        self._members = members
        self._chance = random.Random(f"faults {seed}")
        self._links = links

    async def disturb(self, change: Coroutine[Any, Any, None], subject: NodePlan) -> list[str]:
        """Run a change under one fault after another, and return their descriptions. On return,
        the change is acknowledged, all links work, and the killed nodes are starting."""
        # The number of draws is fixed, so that a seed gives each change the same faults every time.
        first, *later = [self._draw() for _ in range(_STRIKES_MAX)]
        # One fault is thus certain to overlap a change, however the processes are scheduled.
        is_early = first.moment is Moment.BEFORE or not self.strikes.by_kind
        may_begin = asyncio.Event()

        async def run_change() -> None:
            await may_begin.wait()
            await change

        changing = asyncio.create_task(run_change())
        try:
            await self._cut(set())
            leader, _ = await self._members.leader()
            told = []
            for fault in (first, *later):
                if is_early:
                    moment, is_uncommitted = Moment.BEFORE, False
                else:
                    may_begin.set()
                    moment = Moment.REQUEST if fault.moment is Moment.BEFORE else fault.moment
                    leader, is_uncommitted = await self._wait(moment, fault, leader, changing)
                if changing.done() and told:
                    break
                victims = self._choose(fault, leader, subject)
                await self._strike(fault, victims)
                self._count(fault, is_early, is_uncommitted, changing.done())
                told.append(f"{fault.harm.value} {fault.victims.value} {moment.value}")
                is_early = False
                may_begin.set()
                await asyncio.sleep(fault.lasting_s)
                await self._heal(fault, victims)
            await changing
            return told
        finally:
            changing.cancel()
            await asyncio.gather(changing, return_exceptions=True)
            change.close()
            if self._links is not None:
                await asyncio.to_thread(self._links.clear)

    def _draw(self) -> _Fault:
        chance = self._chance
        is_kill = chance.random() < 0.4 or self._links is None
        harm = Harm.KILL if is_kill else chance.choice([one for one in Harm if one != Harm.KILL])
        [victims] = chance.choices([*_VICTIM_WEIGHTS], [*_VICTIM_WEIGHTS.values()])
        [moment] = chance.choices([*_MOMENT_WEIGHTS], [*_MOMENT_WEIGHTS.values()])
        return _Fault(
            harm,
            victims,
            moment,
            delay_s=chance.uniform(0, _REQUEST_S),
            lasting_s=chance.uniform(*_LASTING_S),
            is_total=chance.random() < 0.5 or victims is Victims.ALL,
            pick=chance.randrange(60),
        )

    async def _wait(
        self, moment: Moment, fault: _Fault, leader: NodePlan, changing: asyncio.Task[None]
    ) -> tuple[NodePlan, bool]:
        """Wait for a moment, or until the change has ended. Return the last known leader, and
        whether its membership was uncommitted."""
        if moment is Moment.REQUEST:
            await asyncio.wait([changing], timeout=fault.delay_s)
        voters = {one.node_id for one in self._members.voters}
        while not changing.done():
            if found := await self._members.find_leader():
                leader, report = found
                membership = report.membership
                is_uncommitted = membership.index > report.quorum.commit_index
                has_new_voters = set(membership.voters) != voters
                has_begun = is_uncommitted or has_new_voters or bool(membership.learners)
                is_due = {
                    Moment.REQUEST: True,
                    Moment.FIRST_ENTRY: has_begun,
                    Moment.LAST_ENTRY: has_begun and not membership.learners,
                }
                if is_due[moment]:
                    return leader, is_uncommitted
            await asyncio.sleep(_POLL_S)
        return leader, False

    def _choose(self, fault: _Fault, leader: NodePlan, subject: NodePlan) -> set[str]:
        others = [one for one in self._members.voters if one not in (leader, subject)] or [leader]
        chosen = {
            Victims.LEADER: [leader],
            Victims.SUBJECT: [subject],
            Victims.BOTH: [leader, subject],
            Victims.OTHER: [others[fault.pick % len(others)]],
            Victims.ALL: self._members.running,
        }
        return {one.name for one in chosen[fault.victims]}

    async def _strike(self, fault: _Fault, victims: set[str]) -> None:
        cluster = self._members.cluster
        if fault.harm is Harm.KILL:
            # A restart must not hide that a node had exited by itself.
            self._members.check_running()
            await asyncio.gather(*(asyncio.to_thread(cluster.kill, name) for name in victims))
            self.strikes.kills += len(victims)
            return
        nodes = cluster.plan.nodes if fault.is_total else self._members.running
        rest = {one.name for one in nodes} - victims
        outgoing = set() if fault.harm is Harm.CUT_INCOMING else set(product(victims, rest))
        incoming = set() if fault.harm is Harm.CUT_OUTGOING else set(product(rest, victims))
        await self._cut(outgoing | incoming)

    async def _heal(self, fault: _Fault, victims: set[str]) -> None:
        if fault.harm is Harm.KILL:
            for name in victims:
                await asyncio.to_thread(self._members.cluster.restart, name)
        else:
            await self._cut(set())

    async def _cut(self, cut: set[Link]) -> None:
        """Cut exactly these links, and delay the other links between metadata nodes."""
        if self._links is None:
            return
        everyone = [one.name for one in self._members.cluster.plan.nodes]
        metadata = [one.name for one in self._members.running]
        rules: dict[Link, LinkRule] = {
            **dict.fromkeys(product(everyone, everyone), LinkRule()),
            **dict.fromkeys(permutations(metadata, 2), _SLOW),
            **dict.fromkeys(cut, _CUT),
        }
        await asyncio.to_thread(self._links.set_rules, rules)

    def _count(self, fault: _Fault, is_early: bool, is_uncommitted: bool, is_late: bool) -> None:
        strikes = self.strikes
        strikes.by_kind[f"{fault.harm.value} {fault.victims.value}"] += 1
        if is_early:
            strikes.before_request += 1
        elif is_late:
            strikes.too_late += 1
        else:
            strikes.mid_change += 1
            strikes.at_uncommitted_entry += is_uncommitted
