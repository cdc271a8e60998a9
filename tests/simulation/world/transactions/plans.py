"""Schedules with transactions. In addition to the usual faults of brokers, disks, links and
coordinators, transactional programs crash, hang, and are replaced while they still run."""

from dataclasses import replace
from random import Random

from tests.simulation.world.group_plan import GROUP_CLASSES
from tests.simulation.world.leader_plan import draw_leader_plan
from tests.simulation.world.plan import (
    Fault,
    MemberPlan,
    Plan,
    ProgramPlan,
    TopicPlan,
    WriterPlan,
    draw_plan,
)
from tests.simulation.world.power_plan import draw_power_plan

# Additional fault classes, in the same format as ``plan.CLASSES``.
TRANSACTION_CLASSES: dict[str, tuple[float, float]] = {
    "kill_program": (0.6, 4.0),
    "pause_program": (0.6, 5.0),
    "zombie": (0.6, 3.0),
    "deafen_program": (0.5, 5.0),
    "late_produce": (0.8, 1.5),
    "abort_transaction": (0.6, 0.0),
    "delay_markers": (0.4, 7.0),
    "delay_joins": (0.4, 4.0),
    "cut_followers": (0.3, 2.0),
    "coordinator_clock": (0.3, 0.0),
    **{kind: one for kind, one in GROUP_CLASSES.items() if kind.endswith("coordinator")},
}
COMPACTED = {
    "cleanup.policy": "compact",
    "min.cleanable.dirty.ratio": "0.0",
    "delete.retention.ms": "300",
}
_RETAINED = {"retention.bytes": "65536"}
_LASTS_S_MAX = 12.0


def draw_transaction_plan(seed: int, *, faults: bool = True) -> Plan:
    """The schedule of a seed. Its other faults are random, leader moves or power failures."""
    random = Random(f"{seed}/transactions")
    base = draw_plan(seed, faults=faults, replication_factor=3)
    if other := faults and random.choice((None, None, draw_leader_plan, draw_power_plan)):
        base = other(seed)
    lasts_s = min(max(base.lasts_s, 8.0), _LASTS_S_MAX)
    topics = (_topic(random, 0), _topic(random, 1))
    rolls = any(one.compacted or one.retained for one in topics)
    protocol = random.choice(("grpc", "grpc", "classic", "consumer"))
    # Members with group.protocol=consumer can share their group with the SDK's members.
    members = (protocol, "classic" if protocol == "classic" else "grpc")
    programs = (
        _program(random, "sdk", rolls),
        replace(_program(random, "kafka", rolls), kafka=True),
        *(_processor(random, *one, rolls) for one in enumerate(members, 1)),
    )
    drawn = (*base.faults, *_faults(random, lasts_s)) if faults else ()
    return replace(
        base,
        lasts_s=lasts_s,
        topics=topics,
        # Records without a transaction lie between the others.
        writers=(WriterPlan(random.randrange(2), "all", True, 0.3, 40),),
        faults=tuple(sorted((one for one in drawn if one.at < lasts_s), key=lambda one: one.at)),
        coordinators=2,
        kafka=True,
        programs=programs,
        epoch_max=random.choice((2, 4, 32_767)),
        id_expiration_ms=random.choice((1_500, None, None)) if faults else None,
    )


def _topic(random: Random, number: int) -> TopicPlan:
    configs = {
        "segment.bytes": "65536",
        "min.insync.replicas": "2",
        "flush.mode": random.choice(("fsync", "fsync", "page_cache")),
        **random.choice(({}, {}, COMPACTED, _RETAINED)),
    }
    return TopicPlan(f"topic{number}", 2 - number, 3, tuple(configs.items()))


def _program(random: Random, name: str, rolls: bool) -> ProgramPlan:
    return ProgramPlan(
        transactional_id=name,
        timeout_ms=random.choice((1_000, 3_000, 10_000)),
        patience_ms=random.choice((4_000, 15_000)),
        pause_s=random.choice((0.1, 0.4)),
        work_s=random.choice((0.02, 0.2, 0.5)),
        abort_share=random.choice((0.1, 0.4)),
        bytes_max=12_000 if rolls else 40,
    )


def _processor(random: Random, number: int, protocol: str, rolls: bool) -> ProgramPlan:
    member = MemberPlan(
        session_timeout_ms=random.choice((1_500, 3_000)),
        max_poll_interval_ms=10_000,
        work_s=0.0,
        auto_commit=False,
        is_static=False,
        by_pattern=False,
        protocol=protocol,
    )
    return replace(
        _program(random, f"processor{number}", rolls),
        # Processors must catch up in the end, even with a slow disk.
        timeout_ms=random.choice((5_000, 10_000)),
        work_s=random.choice((0.02, 0.2)),
        kafka=protocol != "grpc",
        member=member,
    )


def _faults(random: Random, lasts_s: float) -> list[Fault]:
    kinds = [kind for kind, (chance, _) in TRANSACTION_CLASSES.items() if random.random() < chance]
    found: list[Fault] = []
    at = random.uniform(2.0, 3.0)
    while kinds and at < lasts_s:
        kind = random.choice(kinds)
        numbers = random.randrange(60), random.randrange(60)
        duration_s = random.uniform(0, TRANSACTION_CLASSES[kind][1])
        found.append(Fault(at, kind, *numbers, random.random(), duration_s))
        at += random.expovariate(1.2)
    return found
