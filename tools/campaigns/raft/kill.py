"""``make campaign NAME=raft-kill``: kills, pauses and corrupts the voters of the metadata quorum
under load.

Clients write and read through the public metadata API throughout. Afterwards, every acknowledged
write must be present, the history of every register must be linearizable, and no request may have
taken effect twice.

Most rounds kill the leader. Others kill a random voter, or all voters at once. Some rounds pause
the leader, either until a new leader is elected or for longer than a leader may go without hearing
from a majority, and then ask it for state that it cannot know.

Three kinds of rounds change the membership:

- A replacement adds a voter and removes another, and kills nodes during both changes. In between,
  all voters restart from snapshots that cover the addition.
- A return removes a killed voter, which restarts without knowing that. It is then added again
  while nodes are killed.
- An unsafe removal would lose the majority, because a voter was killed. It must be rejected.

Next, single voters are restarted with a corrupt file. Each must refuse to start with a clear
message, stop with a clear message when the leader reveals that it lost entries, or recover with the
correct data. Finally, two voters are corrupted at once.
"""

import asyncio
import random
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from millstream_server.local_cluster import NodePlan
from millstream_server.local_cluster.supervisor import serve_command
from tests.cluster.quorum_faults import SNAPSHOT_ENTRIES, Quorum
from tools.campaigns.raft.change_faults import ChangeFaults
from tools.campaigns.raft.members import Members
from tools.campaigns.raft.metadata_load import LAST_READERS, Findings, MetadataLoad
from tools.campaigns.raft.paused_leader import Known, PausedLeader
from tools.campaigns.raft.quorum_damage import (
    DAMAGES,
    RAFT_DAMAGES,
    Damage,
    Fate,
    Outcome,
    VoterDamage,
)
from tools.figures import integer, print_result, progress

LEADER, VOTER, ALL, PAUSE, BRIEF = "leader", "voter", "all", "pause", "brief pause"
REPLACE, RETURN, UNSAFE = "replacement", "return", "unsafe removal"
_WEIGHTS = {LEADER: 65, VOTER: 6, ALL: 7, PAUSE: 6, BRIEF: 5, REPLACE: 6, RETURN: 3, UNSAFE: 2}
_ROUNDS_PER_GENERATION = 5
_CLIENTS = 6
# The process number of the client that queries a paused leader.
_PAUSED_READER = 500
# Long enough for messages in flight over loopback to arrive.
_SENT_S = 0.03


@dataclass
class Tally(Findings):
    """The faults that were injected into the quorum, and their effects."""

    rounds: Counter[str] = field(default_factory=Counter)
    kills: int = 0
    # By kind of round, the longest time without an acknowledged write in each round.
    gaps_ms: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    # How voters reacted to each kind of corruption, when it hit one voter or two at once.
    fates: dict[str, Counter[Fate]] = field(default_factory=lambda: defaultdict(Counter))
    fates_of_two: dict[str, Counter[Fate]] = field(default_factory=lambda: defaultdict(Counter))
    # The barriers and linearizable reads that a paused leader responded to after it resumed.
    answered_paused: int = 0


class Campaign:
    """One run on one cluster, which the campaign starts and stops."""

    def __init__(
        self,
        folder: Path,
        seed: int,
        command: Callable[[NodePlan], list[str]] = serve_command,
    ) -> None:
        """``command`` returns the command line that starts a node."""
        self.quorum = Quorum(folder, command)
        self.tally = Tally()
        self._chance = random.Random(seed)
        self.load = MetadataLoad(self._chance, self.tally)
        self.record = self.load.record
        self.members = Members(self.quorum.cluster)
        self.faults = ChangeFaults(self.members, seed)

    async def run(
        self,
        rounds: Sequence[str],
        damages: Sequence[Damage],
        damages_of_two: Sequence[Damage] = (),
    ) -> None:
        """Run the campaign, and leave the results in ``tally`` and ``record``. Raises TimeoutError
        or RuntimeError if the quorum does not recover, or a voter has the wrong membership."""
        await asyncio.to_thread(self.quorum.start)
        try:
            await self.load.begin([self.quorum.broker_address], self.members.addresses, _CLIENTS)
            for number, kind in enumerate(rounds, 1):
                if number % _ROUNDS_PER_GENERATION == 0 or kind in (REPLACE, RETURN):
                    await self.load.open_generation()
                await self._round(kind)
                gap = f"no write for {self.tally.gaps_ms[kind][-1]:.0f} ms"
                progress(f"round {number}/{len(rounds)} {kind}: {gap}; {self.load.so_far()}")
            await asyncio.to_thread(self.quorum.wait_snapshots)
            for damage in damages:
                await self._damage(damage)
            await self.load.end()
            if damages_of_two:
                await asyncio.to_thread(VoterDamage(self.quorum).wait_noted)
            for damage in damages_of_two:
                await self._damage_two(damage)
            await self.load.read_everywhere(self.members.addresses)
        finally:
            await self.load.close()
            await self.members.close()
            await asyncio.to_thread(self.quorum.stop)
        self.load.judge()

    async def _round(self, kind: str) -> None:
        quorum, chance = self.quorum, self._chance
        leader = await asyncio.to_thread(quorum.leader)
        begin = time.monotonic()
        if kind in (PAUSE, BRIEF):
            await self._pause(leader, self._chance.uniform(1.5, 3.0) if kind == PAUSE else 0.0)
        elif kind == REPLACE:
            await self._replace()
        elif kind == RETURN:
            await self._remove_and_add_again()
        elif kind == UNSAFE:
            await self._remove_unsafely()
        else:
            names = [node.name for node in quorum.voters]
            victims = {LEADER: [leader], VOTER: [chance.choice(names)], ALL: names}[kind]
            await asyncio.to_thread(quorum.kill, *victims)
            self.tally.kills += len(victims)
            await asyncio.sleep(chance.uniform(0, 1.5))
            await asyncio.to_thread(quorum.restart, *victims)
        self.tally.rounds[kind] += 1
        await asyncio.to_thread(quorum.wait_ready)
        await self.load.until_probed(time.monotonic())
        await asyncio.sleep(chance.uniform(0.1, 0.8))
        self.tally.gaps_ms[kind].append(self.load.gap_ms(begin))

    async def _replace(self) -> None:
        members = self.members
        old = self._chance.choice(members.voters)
        new = await members.start_new()
        self.load.spread(members.addresses)
        await self.faults.disturb(members.add(new), new)
        await members.check_snapshots(SNAPSHOT_ENTRIES)
        self.tally.kills += len(members.voters)
        await self.faults.disturb(members.remove(old), old)
        await members.stop(old)
        self.quorum.voters = tuple(members.voters)
        self.load.spread(members.addresses)
        await members.check_agreed()

    async def _remove_and_add_again(self) -> None:
        members = self.members
        voter = self._chance.choice(members.voters)
        await asyncio.to_thread(self.quorum.kill, voter.name)
        await members.remove(voter)
        # Only the leader that removed the node would send it the removal.
        leader, _ = await members.leader()
        await asyncio.to_thread(self.quorum.kill, leader.name)
        self.tally.kills += 2
        await asyncio.gather(members.restart(leader), members.restart(voter))
        await self.load.until_probed(time.monotonic())
        # The node stands for election in vain, so its term overtakes the leader's.
        await asyncio.sleep(self._chance.uniform(1.0, 3.0))
        await self.faults.disturb(members.add(voter), voter)
        await members.check_agreed()

    async def _remove_unsafely(self) -> None:
        killed, removed = self._chance.sample(self.quorum.voters, 2)
        await asyncio.to_thread(self.quorum.kill, killed.name)
        self.tally.kills += 1
        await self.members.remove_in_vain(removed)
        await asyncio.to_thread(self.quorum.restart, killed.name)
        await self.members.check_agreed()

    async def _pause(self, leader: str, at_least_s: float) -> None:
        """Pause the leader until the others have elected a new one, and for at least
        ``at_least_s``.

        After a long pause, the old leader's own clock must tell it that it no longer leads. After a
        brief pause, it still believes that it leads, and it receives the queued requests together
        with the new leader's first messages.
        """
        address = self.quorum.cluster.node(leader).address
        paused = PausedLeader(address, self.load.client(_PAUSED_READER, [address]))
        await paused.connect()
        self.quorum.pause(leader)
        begin = time.monotonic()
        await asyncio.sleep(at_least_s)
        await self.load.until_probed(begin + _SENT_S)
        # The paused leader may know of that write, which may have begun before the pause. It cannot
        # know of the next one.
        await self.load.until_probed(time.monotonic())
        known = Known(self.record.probed_value, self.record.probed_version)
        await paused.ask(self.record.probe_name)
        self.quorum.resume(leader)
        answered, stale = await paused.answers(known)
        self.tally.answered_paused += answered
        self.tally.wrong += stale

    async def _damage(self, damage: Damage) -> None:
        quorum = self.quorum
        await asyncio.to_thread(quorum.wait_caught_up)
        victim = self._chance.choice(quorum.voters)
        inflict = VoterDamage(quorum).inflict
        done = await asyncio.to_thread(inflict, {victim.name: damage}, self._chance)
        self._note(damage, done, self.tally.fates)
        reader = self.load.client(LAST_READERS - victim.node_id, [victim.address])
        await reader.read_all()
        await self.load.until_probed(time.monotonic())

    async def _damage_two(self, damage: Damage) -> None:
        """Corrupt two voters at once. The writes have stopped, and every voter has recorded that
        they are synced, so none may be lost even if only one voter still has them."""
        quorum = self.quorum
        await asyncio.to_thread(quorum.wait_caught_up)
        victims = self._chance.sample(quorum.voters, 2)
        inflict = VoterDamage(quorum).inflict
        both = {victim.name: damage for victim in victims}
        done = await asyncio.to_thread(inflict, both, self._chance)
        self._note(damage, done, self.tally.fates_of_two)

    def _note(
        self, damage: Damage, outcomes: Mapping[str, Outcome], fates: dict[str, Counter[Fate]]
    ) -> None:
        for name, outcome in outcomes.items():
            self.tally.kills += 1
            fates[str(damage)][outcome.fate] += 1
            progress(f"{damage} at {name}: {outcome.fate.value} {outcome.sentence}")


def schedule(count: int, chance: random.Random) -> list[str]:
    """Return random kinds of rounds. The first rounds cover every kind once."""
    kinds = [LEADER, REPLACE, ALL, PAUSE, BRIEF, VOTER, RETURN, UNSAFE][:count]
    return kinds + chance.choices([*_WEIGHTS], [*_WEIGHTS.values()], k=count - len(kinds))


def percentile(values: Sequence[float], share: float) -> float:
    """Return the value below which ``share`` of the values lie, or 0 if there are none."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(share * len(ordered)))] if ordered else 0.0


def result_of(campaign: Campaign) -> dict[str, Any]:
    """The figures of a run."""
    tally, strikes = campaign.tally, campaign.faults.strikes
    return {
        "rounds": sum(tally.rounds.values()),
        "rounds_by_kind": dict(tally.rounds),
        "kills": tally.kills + strikes.kills,
        **campaign.load.figures(),
        "faults_during_changes": strikes.figures(),
        "answered_by_paused_leaders": tally.answered_paused,
        "damage": coverage(tally.fates),
        "damage_of_two_at_once": coverage(tally.fates_of_two),
        # "gap_ms" covers only the rounds that killed just the leader.
        "gap_ms": spread(tally.gaps_ms[LEADER]),
        "gap_ms_paused_leader": spread(tally.gaps_ms[PAUSE] + tally.gaps_ms[BRIEF]),
        "gap_ms_whole_quorum": spread(tally.gaps_ms[ALL]),
        "gap_ms_replacement": spread(tally.gaps_ms[REPLACE]),
    }


def coverage(fates: Mapping[str, Counter[Fate]]) -> dict[str, dict[str, int]]:
    """Return the count of each voter reaction, by file and kind of corruption."""
    return {
        damage: {fate.value: count for fate, count in counts.items()}
        for damage, counts in fates.items()
    }


def spread(values: Sequence[float]) -> dict[str, int]:
    """Return the p50, the p99 and the maximum, rounded."""
    shares = {"p50": 0.5, "p99": 0.99, "max": 1.0}
    return {name: round(percentile(values, share)) for name, share in shares.items()}


def main() -> int:
    rounds, seed, damages = integer("ROUNDS", 10), integer("SEED", 1), integer("DAMAGES", 10)
    damages_of_two = integer("DAMAGES_OF_TWO", 6)
    chance = random.Random(seed)
    begin = time.monotonic()
    single = [DAMAGES[number % len(DAMAGES)] for number in range(damages)]
    double = [RAFT_DAMAGES[number % len(RAFT_DAMAGES)] for number in range(damages_of_two)]
    with tempfile.TemporaryDirectory(prefix="millstream-raft-kill-") as folder:

        async def run() -> Campaign:
            campaign = Campaign(Path(folder), seed)
            await campaign.run(schedule(rounds, chance), single, double)
            return campaign

        campaign = asyncio.run(run())
    tally = campaign.tally
    for what in tally.broken:
        progress(what)
    print_result(
        {"seed": seed, **result_of(campaign), "seconds": round(time.monotonic() - begin, 1)}
    )
    exercised = tally.kills > 0 and campaign.record.acknowledged > 0
    return 0 if exercised and not tally.broken and not tally.undecided else 1


if __name__ == "__main__":
    sys.exit(main())
