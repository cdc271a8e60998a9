"""Runs scripts on a quorum, and simulates power loss at a chosen file operation of a voter."""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from millstream_raft.directory_errors import RaftDirectoryError
from tests.fakes.raft_cluster import NodeStopped
from tests.fakes.raft_crash_world import VOTERS, CrashWorld
from tests.fakes.traced_files import Loss, Operation

#: Most dangerous first, so that a single round exercises it.
LOSSES = (Loss.TORN, Loss.ALL, Loss.PART, Loss.NOTHING)
#: Runs a cluster through a sequence of actions. A crashed voter may restart at any ``yield``.
Script = Callable[[CrashWorld], Iterator[object]]


@dataclass
class Tally:
    """The totals and the violations of a campaign."""

    known: Counter[Operation] = field(default_factory=Counter)
    hit: Counter[Operation] = field(default_factory=Counter)
    acknowledged: int = 0
    lost: int = 0
    recovery_crashes: int = 0
    violations: Counter[str] = field(default_factory=Counter)
    # For each violation, its first occurrence: the seed, the loss, the voter and the operation.
    examples: dict[str, str] = field(default_factory=dict)


def fixed_voters(world: CrashWorld) -> Iterator[None]:
    """The script in which the membership never changes."""
    chance = world.chance
    one, two, three = chance.sample(VOTERS, 3)
    held = world.cluster.network.held
    held.add((one, three))  # Voter three lags and misses the new term.
    yield world.campaign(one)
    yield world.put(chance.randint(2, 5)), world.step()
    yield world.heal(), world.step()
    yield from conflict(world, one, two)
    for node in chance.sample(VOTERS, 2):
        yield world.compact(node), world.put(), world.step()
    yield world.isolate(three), world.put(chance.randint(8, 12)), world.step(8)
    yield world.compact(one), world.compact(two), world.step(3)
    yield world.put(), world.step(2), world.heal(), world.step(14)  # three gets the snapshot
    yield world.kill_in_next_write(two), world.put(2), world.step()
    yield world.campaign(one), world.put(), world.step()
    yield world.start(two), world.step()
    yield from contest(world, one, two, three)
    for node in VOTERS:
        yield world.put(), world.step(3), world.compact(node), world.step(2)
    for node in (two, three, one):
        yield world.kill(node, Loss.ALL), world.step(2), world.start(node), world.step(3)
        yield world.campaign(two), world.put(), world.step()


def changing_members(world: CrashWorld) -> Iterator[object]:
    """The script in which a voter is removed, formatted again, and added again."""
    one, two, three = world.chance.sample(VOTERS, 3)
    yield world.campaign(one), world.put(), world.step(2)
    yield world.move(two), world.step(3)
    # A change stays uncommitted while its leader writes a snapshot, and is then overwritten.
    yield world.isolate(one), world.remove(three), world.compact(one), world.step(2)
    yield world.campaign(two), world.heal(), world.step(5)
    yield world.kill(one, Loss.ALL), world.start(one), world.step(2)
    yield world.remove(three), world.step(3)
    yield world.put(3), world.step(3), world.compact(one), world.compact(two), world.step(2)
    yield world.format_to_join(three), world.admit(), world.step(6)  # three gets the snapshot
    yield world.admit(), world.put(2), world.step(3), world.compact(three), world.step(2)
    for node in (three, two):
        yield world.kill(node, Loss.ALL), world.start(node), world.step(2)
    yield world.campaign(three), world.put(), world.step(3)


def conflict(world: CrashWorld, one: int, two: int) -> Iterator[None]:
    """Make the leader write entries that no follower receives, and then elect another leader."""
    links = {(one, other) for other in VOTERS if other != one}
    world.cluster.network.held.update(links)
    yield world.put(world.chance.randint(2, 5), one), world.tick(one), world.tick(one)
    world.isolate(one)
    yield world.campaign(two), world.put(world.chance.randint(2, 5), two), world.step()
    yield world.heal(), world.step(10)


def contest(world: CrashWorld, one: int, two: int, three: int) -> Iterator[None]:
    """Two candidates in one term."""
    for node in (one, three):
        if node not in world.down:
            world.cluster[node].core.campaign()
    world.cluster.clock.advance(200)
    yield world.tick(one), world.tick(three)
    yield world.deliver(one, two), world.deliver(three, two), world.step()
    yield world.campaign(three), world.put(2), world.step()


def come_back(world: CrashWorld) -> None:
    """Restart the crashed voter, and provoke the violations that forgotten state would cause."""
    node = world.crashed
    world.start(node)
    others = [other for other in VOTERS if other != node and other not in world.down]
    for rival in others:  # Request a vote in a term in which the voter may already have voted.
        if world.cluster[rival].term < world.cluster[node].term and node not in world.down:
            world.cluster[rival].core.campaign()
            world.tick(rival)
            world.deliver(rival, node)
            world.deliver(node, rival)
    world.step(3)
    leaders = [other for other in others if other not in world.down and world.cluster[other].leads]
    # Force the other two voters to form a majority without the leader.
    if leaders and world.fate.random() < 0.5:
        world.isolate(leaders[0])
        for other in VOTERS:
            if other != leaders[0]:
                world.campaign(other)
        world.put()
        world.step()
        world.heal()


def play(world: CrashWorld, script: Script = fixed_voters) -> CrashWorld:
    """Run the whole script, and then let the cluster recover."""
    wait, back = world.fate.randrange(3), False
    try:
        for _ in script(world):
            if world.crashed is not None and not back:
                if wait == 0:
                    come_back(world)
                    back = True
                wait -= 1
        world.step(2)
        for node in VOTERS:
            world.start(node)
        world.heal()
        for attempt in range(30):
            if world.settled():
                break
            world.campaign(VOTERS[attempt % len(VOTERS)], 20)
            world.admit()
            world.step(4)
            for node in VOTERS:
                world.start(node)
    except RaftDirectoryError, NodeStopped:
        pass  # The error is already recorded as a violation.
    return world


def points(seed: int, script: Script = fixed_voters) -> dict[tuple[int, int], Operation]:
    """Every operation of a script without a crash, by voter and position."""
    world = play(CrashWorld(seed), script)
    if world.broken() or world.lost():
        raise RuntimeError(f"the script of seed {seed} fails without a crash: {world.broken()}")
    return {
        (node, position): operation
        for node, trace in world.traces.items()
        for position, operation in enumerate(trace.operations)
    }


def crash_at(
    tally: Tally,
    seed: int,
    point: tuple[int, int],
    operation: Operation,
    loss: Loss,
    script: Script = fixed_voters,
) -> None:
    """Play a script with a crash in one operation."""
    world = play(CrashWorld(seed, point, loss), script)
    crashes = world.traces[point[0]].crashes
    if crashes and world.traces[point[0]].operations[crashes[0]] == operation:
        tally.hit[operation] += 1
    tally.recovery_crashes += len(crashes) > 1
    broken = world.broken()
    if "never settled" not in broken:
        lost = world.lost()
        tally.acknowledged += len(world.cluster.acknowledged())
        tally.lost += len(lost)
        broken += ["lost"] if lost else []
    for violation in broken:
        tally.violations[violation] += 1
        tally.examples.setdefault(
            violation,
            f"{script.__name__}, seed {seed}, {loss.value} lost, voter {point[0]}, {operation}",
        )
