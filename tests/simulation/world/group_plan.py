"""Schedules with consumer groups. In addition to the usual faults of brokers, disks and links,
members and coordinators crash, hang and return."""

from dataclasses import replace
from random import Random

from tests.simulation.world.plan import ConsumerPlan, Fault, MemberPlan, Plan, draw_plan
from tests.simulation.world.scenes import SLOW, scene_plan

# Additional fault classes, in the same format as ``plan.CLASSES``.
GROUP_CLASSES: dict[str, tuple[float, float]] = {
    "kill_member": (0.7, 2.0),
    "pause_member": (0.5, 5.0),
    "member_leaves": (0.6, 2.0),
    "cut_member": (0.6, 5.0),
    "kill_coordinator": (0.7, 3.0),
    "pause_coordinator": (0.5, 6.0),
    "stop_coordinator": (0.4, 2.0),
}
_DELETIONS = {"delete_records": (0.25, 0.0)}
_CERTAIN_DELETIONS = {"delete_records": (1.0, 0.0)}
# The share of the groups whose auto.offset.reset is latest.
_LATEST = 0.4
# The share of the schedules that wait for offsets to expire, which takes a simulated minute.
_EXPIRING = 0.12
# The share of the schedules that have paused groups, from ``FIRST_TYPED_SEED`` on.
_KEEPING = 0.3
# A call of `process` lasts for seconds, so half of the schedules keep their time for other calls.
_PROCESS_SHARES = (0.0, 0.0, 0.1, 0.7)
# Every second seed from this one on has typed topics. The planted bugs rely on lower seeds.
FIRST_TYPED_SEED = 30


def draw_group_plan(seed: int, *, faults: bool = True) -> Plan:
    """The schedule of a seed. The random programs count as faults, since they hang and fail."""
    plan = draw_plan(seed, faults=faults, replication_factor=3)
    random = Random(f"{seed}/groups")
    added = _faults(random, plan, GROUP_CLASSES) if faults else []
    coordinators = random.choice((2, 2, 3))
    members = tuple(_member(random) for _ in range(random.choice((2, 3, 4))))
    # Records must stay until the group has read them.
    kept = [fault for fault in plan.faults if fault.kind != "delete_records"]
    plan = replace(plan, coordinators=coordinators, members=members)
    plan = _with_faults(plan, [*kept, *_aimed(added, range(len(members)))])
    return _with_consumers(plan) if faults else plan


def draw_consumer_plan(seed: int, *, faults: bool = True) -> Plan:
    """A short schedule in which only the random programs read and fail."""
    writer = replace(SLOW, pause_s=0.1)
    plan = replace(scene_plan((), writer, partitions=3, coordinators=1, lasts_s=8.0), seed=seed)
    plan = replace(plan, has_typed_topics=seed >= FIRST_TYPED_SEED and seed % 2 == 0)
    if not faults:
        return plan
    # Deleted records excuse the mistakes that concern them, so most schedules keep all.
    classes = _CERTAIN_DELETIONS if _keeps_offsets(seed) else _DELETIONS
    deletions = _faults(Random(f"{seed}/deletions"), plan, classes)
    return _with_consumers(_with_faults(plan, [*plan.faults, *deletions]))


def _with_consumers(plan: Plan) -> Plan:
    """Add random programs, with faults of their own."""
    random = Random(f"{plan.seed}/consumers")
    shared = [_consumer(random, is_alone=False) for _ in range(random.choice((2, 3)))]
    consumers = (*shared, _consumer(random, is_alone=True))
    if (share := Random(f"{plan.seed}/process").choice(_PROCESS_SHARES)) > 0:
        consumers = tuple(replace(one, process_share=share) for one in consumers)
    policies = Random(f"{plan.seed}/latest")
    uses_latest = {is_alone: policies.random() < _LATEST for is_alone in (False, True)}
    consumers = tuple(replace(one, uses_latest=uses_latest[one.is_alone]) for one in consumers)
    classes = {kind: limits for kind, limits in GROUP_CLASSES.items() if "member" in kind}
    first = len(plan.members)
    added = _aimed(_faults(random, plan, classes)[::2], range(first, first + len(consumers)))
    keeps = _keeps_offsets(plan.seed)
    expires = random.random() < _EXPIRING and not keeps
    plan = replace(plan, consumers=consumers, expires_offsets=expires, keeps_offsets=keeps)
    return _with_faults(plan, [*plan.faults, *added])


def _keeps_offsets(seed: int) -> bool:
    return seed >= FIRST_TYPED_SEED and Random(f"{seed}/paused").random() < _KEEPING


def _with_faults(plan: Plan, faults: list[Fault]) -> Plan:
    return plan.with_faults(tuple(sorted(faults, key=lambda one: one.at)))


def _aimed(faults: list[Fault], programs: range) -> list[Fault]:
    """Make the faults of members select one of these programs."""
    return [
        replace(one, first=programs[one.first % len(programs)]) if "member" in one.kind else one
        for one in faults
    ]


def _consumer(random: Random, *, is_alone: bool) -> ConsumerPlan:
    return ConsumerPlan(
        is_alone=is_alone,
        auto_commit=random.random() < 0.65,
        auto_commit_interval_ms=random.choice((100, 300, 4_000)),
        session_timeout_ms=random.choice((1_500, 3_000)),
        max_poll_interval_ms=random.choice((1_500, 10_000)),
        max_poll_records=random.choice((5, 500)),
        is_static=random.random() < 0.2,
    )


def _member(random: Random) -> MemberPlan:
    return MemberPlan(
        session_timeout_ms=random.choice((1_000, 1_500, 3_000)),
        max_poll_interval_ms=random.choice((1_500, 10_000)),
        work_s=random.choice((0.0, 0.1, 0.5)),
        auto_commit=random.random() < 0.4,
        is_static=random.random() < 0.3,
        by_pattern=random.random() < 0.3,
    )


def _faults(random: Random, plan: Plan, classes: dict[str, tuple[float, float]]) -> list[Fault]:
    kinds = [kind for kind, (chance, _) in classes.items() if random.random() < chance]
    found: list[Fault] = []
    at = random.uniform(2.5, 4.0)
    while kinds and at < plan.lasts_s:
        kind = random.choice(kinds)
        found.append(
            Fault(
                at,
                kind,
                random.randrange(60),
                random.randrange(60),
                random.random(),
                random.uniform(0, classes[kind][1]),
            )
        )
        at += random.expovariate(1.0)
    return found
