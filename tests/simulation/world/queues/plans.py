"""Schedules with a queue. In addition to the usual faults of brokers, disks and links, workers and
coordinators crash, hang and return."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from random import Random

from tests.simulation.world.group_plan import GROUP_CLASSES
from tests.simulation.world.leader_plan import draw_leader_plan
from tests.simulation.world.plan import Fault, Plan, QueuePlan, TopicPlan, draw_plan
from tests.simulation.world.power_plan import draw_power_plan
from tests.simulation.world.queues.worker import GROUP
from tests.simulation.world.scenes import scene_plan

# Additional fault classes, in the same format as ``plan.CLASSES``.
QUEUE_CLASSES: dict[str, tuple[float, float]] = {
    **{kind: one for kind, one in GROUP_CLASSES.items() if not kind.endswith("coordinator")},
    "deafen_member": (0.4, 3.0),
    "kill_queue_coordinator": (0.7, 3.0),
    "pause_queue_coordinator": (0.5, 6.0),
    "stop_queue_coordinator": (0.4, 2.0),
    "lose_queue_writes": (0.7, 2.0),
    "change_lock_duration": (0.4, 0.0),
}
_LASTS_S = (9.0, 14.0)


def draw_queue_plan(seed: int, *, faults: bool = True) -> Plan:
    """The schedule of a seed. Its other faults are random, leader moves or power failures."""
    random = Random(f"{seed}/queues")
    base = draw_plan(seed, faults=faults, replication_factor=3)
    if other := faults and random.choice((None, None, draw_leader_plan, draw_power_plan)):
        base = other(seed)
    lasts_s = random.uniform(*_LASTS_S)
    protection = Random(f"{seed}/queue-retention").random()
    queue = QueuePlan(
        lock_duration_ms=random.choice((1_000, 2_000, 4_000)),
        delivery_count_limit=random.choice((2, 3, 5)),
        locks_max=random.choice((10, 2_000, None)),
        sdk_workers=random.choice((1, 2)),
        raw_workers=random.choice((1, 2)),
        pause_s=random.choice((0.1, 0.3)),
        delayed_burst=random.choice((0, 300, 550)),
        drift_ppm=tuple(random.randint(-200, 200) if faults else 0 for _ in range(2)),
        is_protected=protection < 0.6,
        is_protected_by_default=0.2 < protection < 0.6,
    )
    # Jobs must stay until the queue has finished them. A full disk ends the default protection.
    left_out = {"delete_records", *(["disk_full"] if queue.is_protected_by_default else [])}
    kept = [fault for fault in base.faults if fault.kind not in left_out]
    drawn = (*kept, *_faults(random, lasts_s)) if faults else ()
    flush_mode = random.choice(("fsync", "fsync", "fsync", "fsync", "page_cache"))
    return replace(
        base,
        lasts_s=lasts_s,
        topics=_topics(queue, random.choice((1, 2, 3)), flush_mode),
        writers=(),
        faults=tuple(sorted((one for one in drawn if one.at < lasts_s), key=lambda one: one.at)),
        coordinators=2,
        queue=queue,
    )


def _topics(
    queue: QueuePlan, partitions: int, flush_mode: str = "fsync"
) -> tuple[TopicPlan, TopicPlan]:
    configs = (("segment.bytes", "65536"), ("min.insync.replicas", "2"))
    jobs = TopicPlan("jobs", partitions, 3, (*configs, ("flush.mode", flush_mode)))
    dead_letters = TopicPlan("jobs.failed", 1, 3, configs)
    if not queue.is_protected:
        return jobs, dead_letters
    if queue.is_protected_by_default:
        unlimited = {"retention.ms": "-1"}  # Until the queue is registered; see ``workload.py``.
        return (
            replace(jobs.with_configs(unlimited), expires_by_default=True),
            dead_letters.with_configs(unlimited),
        )
    brief = {"retention.ms": "100"}
    return (
        jobs.with_configs({**brief, "retention.queues": GROUP}),
        dead_letters.with_configs({**brief, "retention.dead.letter.queues": GROUP}),
    )


def _faults(random: Random, lasts_s: float) -> list[Fault]:
    kinds = [kind for kind, (chance, _) in QUEUE_CLASSES.items() if random.random() < chance]
    found: list[Fault] = []
    at = random.uniform(1.0, 3.0)
    while kinds and at < lasts_s:
        kind = random.choice(kinds)
        numbers = random.randrange(60), random.randrange(60)
        duration_s = random.uniform(0, QUEUE_CLASSES[kind][1])
        found.append(Fault(at, kind, *numbers, random.random(), duration_s))
        at += random.expovariate(0.8)
    return found


# Scenes

_BUSY = QueuePlan(3_000, 3, 2_000, sdk_workers=1, raw_workers=2, pause_s=0.1)


def _scene(faults: Iterable[Fault], queue: QueuePlan) -> Plan:
    plan = scene_plan(faults, coordinators=2, queue=queue)
    return replace(plan, topics=_topics(queue, 2), writers=())


def _queue_writes_lost(random: Random) -> Plan:
    """Coordinators die with unstored changes, while a page of delayed jobs is partly taken."""
    faults = [
        Fault(at + random.random() / 2, "lose_queue_writes", amount=random.random(), lasts_s=0.5)
        for at in (2.0, 4.5, 7.0)
    ]
    return _scene(faults, replace(_BUSY, delayed_burst=300))


def _locks_grow_and_shrink(random: Random) -> Plan:
    """Locks are renewed for a longer duration, and later for a shorter one. Each time, all workers
    are then paused for longer than the short duration. The first pause includes a failover."""
    first, second = 2.6 + random.random() / 4, 7.0 + random.random() / 4
    faults = [
        Fault(2.0, "change_lock_duration", amount=1.0),
        Fault(first, "kill_queue_coordinator", lasts_s=0.5),
        Fault(6.5, "change_lock_duration", amount=0.0),
    ]
    for at in (first, second):
        faults += [Fault(at, "pause_member", worker, lasts_s=2.0) for worker in range(3)]
    return _scene(faults, replace(_BUSY, lock_duration_ms=1_000, pause_s=0.05))


def _frozen_queue(random: Random) -> Plan:
    """Workers are paused beyond their locks, and the coordinator beyond its session."""
    faults = [
        Fault(1.0 + random.random(), "pause_member", 0, lasts_s=2.5),
        Fault(1.5 + random.random(), "pause_member", 2, lasts_s=2.5),
        Fault(4.5 + random.random(), "pause_queue_coordinator", lasts_s=4.5),
    ]
    return _scene(faults, replace(_BUSY, lock_duration_ms=1_000))


def _dead_letters_held_up(random: Random) -> Plan:
    """Each broker in turn hangs and is killed, while every failed attempt makes a dead letter."""
    faults = []
    for broker in range(3):
        at = 1.0 + 2.7 * broker + random.random() / 4
        faults += [
            Fault(at, "pause", broker, lasts_s=1.5),
            Fault(at + 1.4, "kill", broker, lasts_s=0.2),
        ]
    return _scene(faults, replace(_BUSY, delivery_count_limit=1))


def _jobs_outlive_retention(random: Random) -> Plan:
    """Jobs wait far beyond their retention, while workers are paused, leaders change, and
    coordinators die with acceptances that they have not stored."""
    faults = [Fault(1.0, "pause_member", worker, lasts_s=2.5) for worker in range(3)]
    faults += [
        Fault(2.5 + random.random(), "kill", random.randrange(3), lasts_s=1.0),
        Fault(5.0 + random.random(), "lose_queue_writes", amount=1.0, lasts_s=0.5),
        Fault(7.5 + random.random(), "pause", random.randrange(3), lasts_s=1.5),
    ]
    return _scene(faults, replace(_BUSY, is_protected=True))


def _jobs_outlive_default_retention(random: Random) -> Plan:
    """Like ``_jobs_outlive_retention``, but no setting of the topics names the queue."""
    queue = replace(_BUSY, is_protected=True, is_protected_by_default=True)
    return _scene(_jobs_outlive_retention(random).faults, queue)


QUEUE_SCENES: dict[str, Callable[[Random], Plan]] = {
    scene.__name__.strip("_").replace("_", "-"): scene
    for scene in (
        _queue_writes_lost,
        _locks_grow_and_shrink,
        _frozen_queue,
        _dead_letters_held_up,
        _jobs_outlive_retention,
        _jobs_outlive_default_retention,
    )
}
