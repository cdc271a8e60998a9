"""Scenes with transactions: short schedules that each repeat one rare situation."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from random import Random

from tests.simulation.world.plan import Fault, MemberPlan, Plan, ProgramPlan
from tests.simulation.world.scenes import SLOW, scene_plan

_SDK = ProgramPlan("sdk", 10_000, 15_000, pause_s=0.1, work_s=0.2, abort_share=0.3, bytes_max=40)
_KAFKA = replace(_SDK, transactional_id="kafka", kafka=True)
_MEMBER = MemberPlan(1_500, 10_000, 0.0, auto_commit=False, is_static=False, by_pattern=False)
# The first faults come when the programs have begun.
_FIRST_S = 2.0


def _plan(faults: Iterable[Fault], *programs: ProgramPlan, **others: object) -> Plan:
    """One topic with two partitions."""
    others = {"partitions": 2, "coordinators": 2, "kafka": True, **others}
    return scene_plan(faults, SLOW, programs=programs, **others)


def _times(random: Random, count: int, apart_s: float) -> list[tuple[int, float]]:
    """Numbered times at irregular intervals."""
    return [(turn, _FIRST_S + (turn + random.uniform(0, 0.5)) * apart_s) for turn in range(count)]


def _with_processors(plan: Plan, protocol: str) -> Plan:
    """Add an output topic, and two processors before the other programs."""
    member = replace(_MEMBER, protocol=protocol)
    processors = [
        replace(_SDK, transactional_id=name, member=member, kafka=protocol != "grpc")
        for name in ("processor1", "processor2")
    ]
    (source,) = plan.topics
    return replace(
        plan,
        topics=(source, replace(source, name="topic1", partitions=1)),
        writers=(replace(SLOW, pause_s=0.15),),
        programs=(*processors, *plan.programs),
    )


def _transaction_coordinators_die(random: Random) -> Plan:
    """Coordinators die in turn, while slow disks keep transactions in each of their phases."""
    faults = [
        Fault(at, "kill_coordinator", turn, lasts_s=0.3) for turn, at in _times(random, 10, 1.2)
    ]
    slow = ((0.02, 0.06),) * 3
    return _with_processors(_plan(faults, _KAFKA, sync_s=slow, epoch_max=4), "grpc")


def _abandoned_transactions(random: Random) -> Plan:
    """Producers die for good. Their coordinators then die too, and one of them had a clock that was
    ahead."""
    at = _FIRST_S + random.uniform(0, 0.5)
    faults = [Fault(at, "kill_program", number, lasts_s=600.0) for number in range(2)]
    faults += [Fault(1.0, "coordinator_clock", amount=1.0)]
    faults += [Fault(at + 0.5, "kill_coordinator", 0, lasts_s=0.5)]
    faults += [Fault(at + 2.0, "kill_coordinator", 1, lasts_s=0.5)]
    busy = {"timeout_ms": 4_000, "pause_s": 0.01, "work_s": 0.5}
    return _plan(faults, replace(_SDK, **busy), replace(_KAFKA, **busy), lasts_s=6.0)


def _zombie_producers(random: Random) -> Plan:
    """Producers are frozen beyond their timeout, replaced, or aborted by an operator."""
    kinds = ("zombie", "pause_program", "abort_transaction")
    faults = [
        Fault(at, kinds[turn % 3], number, lasts_s=1.3)
        for turn, at in _times(random, 6, 1.8)
        for number in range(2)
    ]
    hasty = {"timeout_ms": 1_000, "pause_s": 0.03, "abort_share": 0.1}
    return _plan(faults, replace(_SDK, **hasty), replace(_KAFKA, **hasty), epoch_max=6)


def _frozen_processors(random: Random) -> Plan:
    """Processors are frozen or killed within their transactions, and lose their partitions."""
    faults = [
        Fault(at, "kill_program" if turn == 2 else "pause_program", turn, lasts_s=2.8)
        for turn, at in _times(random, 4, 4.0)
    ]
    return _with_processors(_plan(faults), random.choice(("grpc", "classic", "consumer")))


def _processors_cut_off(random: Random) -> Plan:
    """The sessions of the SDK's consumers expire by their own clocks while their offsets are in
    flight, because the coordinators restart."""
    faults = [
        Fault(at, "kill_coordinator", number, lasts_s=1.6)
        for _, at in _times(random, 3, 5.0)
        for number in range(2)
    ]
    return _with_processors(_plan(faults), "grpc")


def _undeliverable_batches(random: Random) -> Plan:
    """Two of three brokers are down for longer than a producer retries a batch, but not for as long
    as its transaction may last."""
    at = _FIRST_S + random.uniform(0, 0.5)
    faults = [Fault(at, "kill", broker, lasts_s=4.5) for broker in range(2)]
    hasty = replace(_SDK, timeout_ms=20_000, patience_ms=4_000, pause_s=0.01, abort_share=0.0)
    return _plan(faults, *(replace(hasty, transactional_id=f"sdk{one}") for one in range(4)))


def _late_produce_requests(random: Random) -> Plan:
    """Produce requests arrive around the end of their transactions, and their verification is
    slow. The producers pause for long, so that no later marker ends a transaction that hangs."""
    faults = [
        Fault(at, "late_produce", number, 0, random.random() ** 0.3, random.uniform(0.01, 0.2))
        for _, at in _times(random, 12, 0.3)
        for number in range(8)
    ]
    faults += [Fault(3.0, "delay_joins", 0, broker, 0.1, 3.0) for broker in range(3)]
    idle = replace(_KAFKA, work_s=0.2, pause_s=1.0)
    return _plan(faults, *(replace(idle, transactional_id=f"kafka{one}") for one in range(8)))


def _late_markers(random: Random) -> Plan:
    """The markers of a deposed coordinator arrive during later transactions."""
    faults = [
        Fault(at, "delay_markers", 0, broker, lasts_s=6.0)
        for _, at in _times(random, 2, 8.0)
        for broker in range(3)
    ]
    return _plan(faults, replace(_KAFKA, pause_s=0.01, work_s=0.02, abort_share=0.5))


def _thawed_coordinators(random: Random) -> Plan:
    """Coordinators are frozen in turn until their clients have continued on the other one. They
    then read the old requests, and get their shards back, in the middle of later transactions."""
    faults = [
        Fault(at, "pause_coordinator", turn, lasts_s=random.uniform(4.5, 5.5))
        for turn, at in _times(random, 2, 8.0)
    ]
    busy = replace(_KAFKA, pause_s=0.01, work_s=0.8, abort_share=0.5)
    programs = (replace(busy, transactional_id=f"kafka{number}") for number in range(6))
    return _with_processors(_plan(faults, *programs), random.choice(("classic", "consumer")))


def _unanswered_commits(random: Random) -> Plan:
    """Producers receive no responses for longer than they wait, or until they are replaced."""
    faults = []
    for turn, at in _times(random, 4, 3.0):
        faults += [Fault(at, "deafen_program", number, lasts_s=2.0) for number in range(3)]
        faults += [Fault(at + 0.5, "zombie", number, lasts_s=0.1) for number in range(turn % 2)]
    brisk = replace(_SDK, patience_ms=4_000, pause_s=0.02, work_s=0.0, abort_share=0.1)
    return _plan(faults, brisk, replace(brisk, transactional_id="sdk2"), _KAFKA)


def _power_during_transactions(random: Random) -> Plan:
    """All nodes lose power repeatedly. Records are not synced, but markers must be."""
    faults = [Fault(at, "power_all", lasts_s=0.1) for _, at in _times(random, 4, 3.0)]
    bulky = {"bytes_max": 12_000, "timeout_ms": 3_000}
    return _plan(faults, replace(_SDK, **bulky), replace(_KAFKA, **bulky), flush_mode="page_cache")


def _brokers_restart_in_transactions(random: Random) -> Plan:
    """Brokers restart in turn with open and aborted transactions in several segments."""
    faults = [
        Fault(at, random.choice(("kill", "terminate")), turn, lasts_s=0.3)
        for turn, at in _times(random, 6, 1.5)
    ]
    bulky = {"bytes_max": 20_000, "work_s": 0.5}
    compacted = random.random() < 0.5
    return _plan(faults, replace(_SDK, **bulky), replace(_KAFKA, **bulky), compacted=compacted)


def _markers_truncated(random: Random) -> Plan:
    """Leaders accept batches and markers that reach no follower, and truncate them later."""
    faults = []
    for turn, at in _times(random, 4, 2.5):
        faults += [Fault(at, "cut_followers", turn, lasts_s=1.2)]
        faults += [Fault(at + 0.8, "move_leader", turn)]
    brisk = {"pause_s": 0.02, "work_s": 0.05, "abort_share": 0.5}
    programs = [
        replace(one, transactional_id=f"{one.transactional_id}{number}", **brisk)
        for number in range(2)
        for one in (_SDK, _KAFKA)
    ]
    return _plan(faults, *programs, lag_ms=10_000, hands_over=False)


def _compacted_transactions(random: Random) -> Plan:
    """Leaders change and brokers restart while compaction removes aborted records and markers. One
    producer's transactions span several segments."""
    faults = []
    for turn, at in _times(random, 5, 2.0):
        faults += [Fault(at, "move_leader"), Fault(at + 0.9, "kill", turn, lasts_s=0.1)]
    bulky = {"bytes_max": 30_000, "pause_s": 0.02, "abort_share": 0.5}
    programs = replace(_SDK, work_s=1.0, **bulky), replace(_KAFKA, work_s=0.1, **bulky)
    return _plan(faults, *programs, partitions=1, compacted=True)


TRANSACTION_SCENES: dict[str, Callable[[Random], Plan]] = {
    scene.__name__.strip("_").replace("_", "-"): scene
    for scene in (
        _transaction_coordinators_die,
        _abandoned_transactions,
        _zombie_producers,
        _frozen_processors,
        _late_produce_requests,
        _late_markers,
        _unanswered_commits,
        _power_during_transactions,
        _brokers_restart_in_transactions,
        _markers_truncated,
        _processors_cut_off,
        _undeliverable_batches,
        _compacted_transactions,
        _thawed_coordinators,
    )
}
