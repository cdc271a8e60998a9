"""Schedules with consumer groups. In addition to the usual faults of brokers, disks and links,
members and coordinators crash, hang and return."""

from dataclasses import replace
from random import Random

from tests.simulation.world.plan import Fault, MemberPlan, Plan, draw_plan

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


def draw_group_plan(seed: int, *, faults: bool = True) -> Plan:
    """The schedule of a seed."""
    plan = draw_plan(seed, faults=faults, replication_factor=3)
    random = Random(f"{seed}/groups")
    # Records must stay until the group has read them.
    kept = tuple(fault for fault in plan.faults if fault.kind != "delete_records")
    return replace(
        plan,
        faults=tuple(sorted((*kept, *_faults(random, plan)), key=lambda one: one.at))
        if faults
        else (),
        coordinators=random.choice((2, 2, 3)),
        members=tuple(_member(random) for _ in range(random.choice((2, 3, 4)))),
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


def _faults(random: Random, plan: Plan) -> list[Fault]:
    kinds = [kind for kind, (chance, _) in GROUP_CLASSES.items() if random.random() < chance]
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
                random.uniform(0, GROUP_CLASSES[kind][1]),
            )
        )
        at += random.expovariate(1.0)
    return found
