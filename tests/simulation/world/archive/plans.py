"""Schedules in which the brokers archive their logs, and keep only the newest records."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from tests.simulation.world.plan import Fault, Plan, WriterPlan
from tests.simulation.world.scenes import scene_plan
from tests.simulation.world.sealing.plans import SEALING_SCENES, sealed, with_sealing

_WRITER = WriterPlan(0, "all", idempotent=True, pause_s=0.1, bytes_max=300)
_KAFKA_WRITER = replace(_WRITER, kafka=True)
STORE_FAULTS = ("archive_fails", "archive_loses_responses", "archive_slow", "archive_down")
# In this order, the last consumers begin to read during the outage.
_STORE_FAULTS_IN_TURN = ("archive_fails", "archive_loses_responses", "archive_down", "archive_slow")
UPLOADER_FAULTS = ("depose_uploader", "pause_uploader", "kill_uploader", "move_uploader")
# The first evicts every archived segment at once. The others leave time for merges.
_LOCAL_RETENTION_MS = (1, 1_500, 4_000)


def with_archive(plan: Plan) -> Plan:
    """The same schedule with tiered topics. If it has faults, the archive has some too."""
    random = Random(f"{plan.seed}/archive")
    faults = [
        Fault(
            random.uniform(2, plan.lasts_s),
            random.choice(STORE_FAULTS + UPLOADER_FAULTS),
            random.randrange(60),
            random.randrange(60),
            random.random(),
            random.uniform(0.5, 6),
        )
        for _ in range(4 if plan.faults else 0)
    ]
    return tiered(with_sealing(plan), random.choice(_LOCAL_RETENTION_MS), *faults)


def tiered(plan: Plan, local_retention_ms: int, *faults: Fault) -> Plan:
    """The same schedule with tiered topics and further faults."""
    configs = {"remote.storage.enable": "true", "local.retention.ms": str(local_retention_ms)}
    plan = sealed(plan)
    topics = tuple(topic.with_configs(configs) for topic in plan.topics)
    ordered = sorted((*plan.faults, *faults), key=lambda fault: fault.at)
    return replace(plan, topics=topics, faults=tuple(ordered))


def _unreliable_archive(random: Random) -> Plan:
    """The archive has each of its faults in turn, while consumers read it from the beginning."""
    faults = [
        Fault(3.0 + 3 * turn, kind, amount=random.uniform(0.2, 0.6), lasts_s=3.0)
        for turn, kind in enumerate(_STORE_FAULTS_IN_TURN)
    ]
    return tiered(scene_plan(faults, _WRITER, _KAFKA_WRITER, kafka=True), 1)


def _deposed_uploaders(random: Random) -> Plan:
    """Leaders continue their uploads after a successor has begun to archive the same offsets."""
    faults = [
        Fault(2.5, "depose_uploader", lasts_s=7.0),
        Fault(10.0, "pause_uploader", second=random.randrange(3), lasts_s=6.0),
    ]
    return tiered(scene_plan(faults, _WRITER), 4_000)


def _interrupted_commits(random: Random) -> Plan:
    """Leaders die or hand over at each stage of a commit."""
    faults = [
        Fault(2.0 + 2 * turn, kind, second=random.randrange(6), lasts_s=0.5)
        for turn, kind in enumerate(("move_uploader", "kill_uploader") * 3)
    ]
    plan = scene_plan(faults, _WRITER, voters=3, voter_lag_s=0.3, lose_outcome=0.05)
    return tiered(plan, random.choice(_LOCAL_RETENTION_MS))


def _refused_commits(random: Random) -> Plan:
    """While commits fail, a waiting segment becomes too large for another merge. Only a retry can
    archive that segment."""
    refusing = Fault(random.uniform(2, 4), "archive_refuses_manifests", lasts_s=10.0)
    return tiered(scene_plan([refusing], replace(_WRITER, bytes_max=6_000)), 1)


def _disk_replaced(random: Random) -> Plan:
    """A broker with an empty disk replicates only the local part of the log, and then leads."""
    faults = [
        Fault(5 + random.random(), "wipe", 1, lasts_s=0.5),
        Fault(10.0, "move_leader", lasts_s=2),
    ]
    return tiered(scene_plan(faults, _WRITER, _KAFKA_WRITER, kafka=True), 1)


def _archived_transactions(random: Random) -> Plan:
    """Transactions span both tiers, and followers restart their logs in the middle of them."""
    plan = SEALING_SCENES["sealed-transactions"](random)
    failing = Fault(6.0, "archive_fails", amount=0.3, lasts_s=2.0)
    # The last consumers begin to read while only the lists of aborted transactions are unavailable.
    failing_lists = Fault(0.6 * plan.lasts_s, "archive_fails", lasts_s=4.0, stage=".aborted")
    return tiered(plan, 1, failing, failing_lists)


def _archived_records_deleted(random: Random) -> Plan:
    """The log start offset moves into archived segments, and a tiered topic is deleted."""
    faults = (
        Fault(0.5, "tiered_topic_churn", lasts_s=4.0),
        Fault(4.5, "archive_fails", amount=0.2, lasts_s=3.0),
        Fault(7.0, "move_leader"),
    )
    return tiered(SEALING_SCENES["sealed-records-deleted"](random), 1, *faults)


def _power_while_evicting(random: Random) -> Plan:
    """The only replica loses power while it seals, uploads and evicts segments."""
    plan = SEALING_SCENES["power-while-sealing"](random)
    faults = (replace(fault, second=random.randrange(10, 45)) for fault in plan.faults)
    return tiered(plan.with_faults(tuple(faults)), 1)


def _retention_across_tiers(random: Random) -> Plan:
    """Retention deletes archived segments, and overtakes the uploads while they are stopped."""
    faults = [
        Fault(4.0, random.choice(("pause_uploads", "archive_down")), lasts_s=5.0),
        Fault(random.uniform(3, 6), "kill", 1, lasts_s=3.0),
        Fault(random.uniform(8, 11), "move_leader", lasts_s=3.0),
    ]
    plan = scene_plan(faults, _WRITER)
    topic = plan.topics[0].with_configs({"retention.bytes": random.choice(("8000", "25000"))})
    return tiered(replace(plan, topics=(topic,)), 1)


def _tiering_switched_off(random: Random) -> Plan:
    """Tiering is switched off and on, around a failover between replicas that have evicted
    different segments."""
    at = random.uniform(5, 6)
    faults = [
        Fault(at - 2.5, "move_leader"),
        Fault(at, "disable_tiering", lasts_s=random.uniform(0.1, 2)),
        Fault(at + random.uniform(-0.2, 1), "kill", random.randrange(3), lasts_s=2.0),
        Fault(at + 5, "move_leader", lasts_s=2.0),
    ]
    return tiered(scene_plan(faults, _WRITER), random.choice(_LOCAL_RETENTION_MS[:2]))


def _archive_ahead_of_leader(random: Random) -> Plan:
    """An unclean election gives the archived offsets other records, until an operator resumes."""
    at = random.uniform(3, 5)
    faults = [
        Fault(at, "kill", 2, lasts_s=5.0),
        *[Fault(at + 4.5, "kill", 0, lasts_s=7.0)] * 2,
        Fault(at + 10, "elect_unclean", lasts_s=random.uniform(3, 8)),
    ]
    return tiered(scene_plan(faults, _WRITER), random.choice(_LOCAL_RETENTION_MS))


ARCHIVE_SCENES: dict[str, Callable[[Random], Plan]] = {
    scene.__name__.strip("_").replace("_", "-"): scene
    for scene in (
        _unreliable_archive,
        _deposed_uploaders,
        _archived_transactions,
        _archived_records_deleted,
        _disk_replaced,
        _interrupted_commits,
        _refused_commits,
        _power_while_evicting,
        _retention_across_tiers,
        _tiering_switched_off,
        _archive_ahead_of_leader,
    )
}
