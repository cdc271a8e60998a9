"""Schedules with a continuous backup, erasures and a restore."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from tests.simulation.world.archive.plans import (
    ARCHIVE_SCENES,
    STORE_FAULTS,
    UPLOADER_FAULTS,
    tiered,
)
from tests.simulation.world.plan import BackupPlan, Fault, Plan, ProgramPlan, WriterPlan
from tests.simulation.world.scenes import SLOW, leads, link, scene_plan
from tests.simulation.world.sealing.plans import SEALING_SCENES, sealed
from tests.simulation.world.transactions.scenes import TRANSACTION_SCENES

_WRITER = WriterPlan(0, "all", idempotent=True, pause_s=0.1, bytes_max=300)
_HASTY = replace(_WRITER, acks="1", idempotent=False)
# Parts of the keys that a round writes, in order.
_STAGES = (".chunk.zst", ".manifest.json", "/backups/points/", "/backups/published/")
_KEPT = BackupPlan(interval_ms=1_000)
_EXPIRING = replace(_KEPT, retention_ms=1_500)
# With a short grace period, the usual deletions hide the objects that an erasure has missed.
_UNCOLLECTED = replace(_KEPT, grace_ms=3_600_000)


def with_backups(plan: Plan) -> Plan:
    """The same schedule with backups. If it has faults, it also has some in rounds and erasures."""
    random = Random(f"{plan.seed}/backups")
    kinds = random.choices(STORE_FAULTS + UPLOADER_FAULTS, k=3)
    if not all(topic.compacted for topic in plan.topics) and not plan.members:
        kinds += ["erase", "crash_in_erasure"] * random.randrange(3)
    faults = [
        Fault(
            random.uniform(2, plan.lasts_s),
            kind,
            random.randrange(60),
            random.randrange(60),
            random.random(),
            random.uniform(0.5, 5),
            random.choice(_STAGES),
        )
        for kind in (kinds if plan.faults else ())
    ]
    return _backed_up(plan, *faults, backup=random.choice((_KEPT, _KEPT, _EXPIRING)))


def _backed_up(plan: Plan, *faults: Fault, backup: BackupPlan = _KEPT) -> Plan:
    ordered = sorted((*plan.faults, *faults), key=lambda fault: fault.at)
    return replace(plan, faults=tuple(ordered), backup=backup)


def _any_storage(plan: Plan, random: Random) -> Plan:
    return random.choice((plan, sealed(plan), tiered(plan, 1), tiered(plan, 4_000)))


def _interrupted_rounds(random: Random) -> Plan:
    """Brokers die at each stage of a round, and a paused driver wakes up after its successor."""
    faults = [
        Fault(2.0 + 1.5 * turn, "kill_uploader", lasts_s=0.5, stage=stage)
        for turn, stage in enumerate(_STAGES)
    ]
    faults += [Fault(9.0, "pause_uploader", lasts_s=7.0, stage=random.choice(_STAGES[2:]))]
    plan = scene_plan(faults, _WRITER, partitions=2, voters=3, lose_outcome=0.05)
    return _backed_up(_any_storage(plan, random))


def _transactions_at_cuts(random: Random) -> Plan:
    """Frequent cuts meet dying coordinators, and markers that reach one broker late."""
    plan = TRANSACTION_SCENES["transaction-coordinators-die"](random)
    plan = replace(plan, faults=plan.faults[:4], lasts_s=9.0, sync_s=((0.0001, 0.001),) * 3)
    late = [Fault(4.0 + 0.7 * turn, "delay_markers", turn, turn, lasts_s=0.6) for turn in range(7)]
    return _backed_up(plan, *late, backup=BackupPlan(interval_ms=400))


def _deletions_after_backups(random: Random) -> Plan:
    """Archived records are trimmed, and a tiered topic is deleted."""
    plan = ARCHIVE_SCENES["archived-records-deleted"](random)
    return _backed_up(plan, backup=replace(random.choice((_KEPT, _EXPIRING)), awaits_cleanup=True))


def _compaction_between_backups(random: Random) -> Plan:
    """Tombstones come and go while the archive is down, and values are replaced in slow rounds."""
    writer = replace(_WRITER, pause_s=0.03, bytes_max=3_000, kafka=True, keys=60)
    faults = [
        Fault(random.uniform(3, 4), "archive_down", lasts_s=3.0),
        Fault(9.0, "archive_slow", amount=0.5, lasts_s=4.0),
    ]
    return _backed_up(scene_plan(faults, writer, kafka=True, compacted=True))


def _interrupted_erasures(random: Random) -> Plan:
    """Brokers crash in each pass, while the archive fails requests."""
    faults = [
        Fault(3.0, "crash_in_erasure", turn, random.randrange(5, 40), random.random(), 0.5)
        for turn in range(4)
    ]
    faults += [Fault(4.0, "erase"), Fault(8.0, "erase", lasts_s=4.0)]
    faults += [Fault(random.uniform(4, 8), random.choice(STORE_FAULTS), amount=0.3, lasts_s=3.0)]
    return _backed_up(_any_storage(scene_plan(faults, _WRITER), random))


def _erasure_of_deleted_records(random: Random) -> Plan:
    """Only the backup, the trash and a broker that is down still have some of the secrets."""
    faults = [
        Fault(0.5, "tiered_topic_churn", lasts_s=3.5),
        Fault(4.0, "kill", 2, lasts_s=4.0),
        Fault(4.5, "delete_records", amount=random.uniform(0.2, 0.6)),
        Fault(random.uniform(4.5, 6), "erase"),
    ]
    return _backed_up(_any_storage(scene_plan(faults, _WRITER), random), backup=_UNCOLLECTED)


def _erasure_in_transactions(random: Random) -> Plan:
    """Open, aborted and committed transactions have secrets, in plain and in sealed segments."""
    plan = SEALING_SCENES["sealed-transactions"](random)
    return _backed_up(_any_storage(plan, random), Fault(random.uniform(6, 9), "erase"))


def _replica_added_in_erasure(random: Random) -> Plan:
    """A broker that has finished its pass receives a replica from a slow leader that has not."""
    faults = [
        Fault(4.0, "erase"),
        Fault(3.9, "slow_disk", amount=random.uniform(0.1, 0.4), lasts_s=4.0),
        Fault(random.uniform(4.3, 5.5), "reassign", amount=0.9),
    ]
    return _backed_up(scene_plan(faults, _WRITER, replicas=2))


def _erasure_between_elections(random: Random) -> Plan:
    """A acknowledges secrets that reach no follower. B leads when an erasure begins, and A leads
    again before it has truncated them."""
    a, b, c, writer = 0, 1, 2, 5
    # While the writer is silent, B's high watermark reaches its log end offset.
    faults = [link(1.0, "cut", writer, a, 1.1), *(link(2.0, "cut", a, to, 2.7) for to in (b, c))]
    faults += [*leads(3.2, b), Fault(3.6, "erase"), *leads(random.uniform(4.1, 4.4), a)]
    return _backed_up(scene_plan(faults, _HASTY, lag_ms=10_000, hands_over=False))


def _unclean_election_in_erasure(random: Random) -> Plan:
    """A leader dies with secrets that no follower has, and an operator elects it after the scan."""
    faults = [
        *(link(2.0, "cut", 0, follower, 2.0) for follower in (1, 2)),
        Fault(3.0, "kill", 0, lasts_s=9.0),
        Fault(random.uniform(7, 8), "erase"),
        *[Fault(10.0, "kill", 0, lasts_s=7.0)] * 2,
        Fault(15.0, "elect_unclean", lasts_s=3.0),
    ]
    return _backed_up(scene_plan(faults, _HASTY, lag_ms=10_000))


def _commits_during_cuts(random: Random) -> Plan:
    """One broker receives its markers late, and then its requests to capture the logs."""
    driver, late, coordinator = 0, random.choice((1, 2)), 3
    faults = [
        replace(link(2.0, "delay", coordinator, late, 3.0), amount=0.3),
        replace(link(5.0, "delay", driver, late, 4.0), amount=0.5),
    ]
    program = ProgramPlan("", 10_000, 15_000, 0.1, work_s=0.1, abort_share=0.0, bytes_max=40)
    plan = scene_plan(
        faults,
        SLOW,
        partitions=3,
        replicas=1,
        coordinators=1,
        programs=tuple(replace(program, transactional_id=f"sdk{number}") for number in range(3)),
        delay_s=(0.0002, 0.0004),
        sync_s=((0.0001, 0.0003),) * 3,
    )
    return _backed_up(plan, backup=BackupPlan(interval_ms=400))


def _lastingly_degraded(faults: list[Fault], partitions: int, gap_s_max: float) -> Plan:
    """Every partition stays available and has transactions, so a point can skip none of them."""
    program = ProgramPlan("sdk0", 60_000, 90_000, 0.3, work_s=0.1, abort_share=0.0, bytes_max=40)
    plan = scene_plan(
        faults, SLOW, partitions=partitions, replicas=1, coordinators=1, programs=(program,)
    )
    return _backed_up(plan, backup=replace(_UNCOLLECTED, interval_ms=2_000, gap_s_max=gap_s_max))


def _backups_to_unreliable_archive(random: Random) -> Plan:
    """The archive fails about a sixth of its requests, so some copy fails in nearly every round."""
    failing = Fault(2.0, "archive_fails", amount=random.uniform(0.4, 0.6), lasts_s=13.0)
    return _lastingly_degraded([failing], partitions=12, gap_s_max=12.0)


def _backups_with_slow_leader(random: Random) -> Plan:
    """The driver's requests take seconds to reach one leader."""
    driver, slow = 0, random.choice((1, 2))
    delay = replace(link(2.0, "delay", driver, slow, 55.0), amount=4.0)
    return _lastingly_degraded([delay], partitions=3, gap_s_max=50.0)


def _crashes_while_seeding(random: Random) -> Plan:
    """Each broker of the new cluster crashes as soon as a restored log appears on its disk."""
    plan = scene_plan([], _WRITER, partitions=6, lasts_s=3.0)
    backup = replace(_KEPT, restore_fault="seeding-crashes")
    return _backed_up(_any_storage(plan, random), backup=backup)


def _restore_with_slow_broker(random: Random) -> Plan:
    """One broker of the new cluster still needs the source when the others have finished."""
    plan = scene_plan([], _WRITER, partitions=2, lasts_s=random.uniform(3, 4))
    return _backed_up(sealed(plan), backup=replace(_KEPT, restore_fault="slow-broker"))


BACKUP_SCENES: dict[str, Callable[[Random], Plan]] = {
    scene.__name__.strip("_").replace("_", "-"): scene
    for scene in (
        _erasure_of_deleted_records,
        _transactions_at_cuts,
        _deletions_after_backups,
        _interrupted_erasures,
        _interrupted_rounds,
        _compaction_between_backups,
        _erasure_in_transactions,
        _replica_added_in_erasure,
        _erasure_between_elections,
        _unclean_election_in_erasure,
        _commits_during_cuts,
        _crashes_while_seeding,
        _restore_with_slow_broker,
        _backups_to_unreliable_archive,
        _backups_with_slow_leader,
    )
}
