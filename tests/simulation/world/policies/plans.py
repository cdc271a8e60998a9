"""Schedules in which policies are created, changed and deleted."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from tests.simulation.world.plan import Fault, Plan, WriterPlan
from tests.simulation.world.scenes import link, scene_plan
from tests.simulation.world.sealing.plans import SEALING_SCENES

_WRITER = WriterPlan(0, "all", idempotent=True, pause_s=0.05, bytes_max=40)
_KAFKA_WRITER = replace(_WRITER, kafka=True)
_LEADER, _FOLLOWER, _METADATA = 0, 1, 3


def with_policies(plan: Plan) -> Plan:
    """The same schedule with policies, and without compacted topics, which drops skip. If it has
    faults, the policies' workers die too."""
    random = Random(f"{plan.seed}/policies")
    kinds = ["mask_tokens", "drop_secrets"] * 2 + ["kill_policy_worker"] * 3 * bool(plan.faults)
    faults = [
        Fault(
            random.uniform(0, plan.lasts_s - 1),
            kind,
            random.randrange(60),
            random.randrange(60),
            lasts_s=random.uniform(0.5, plan.lasts_s / 2),
        )
        for kind in kinds
    ]
    return _with_faults(plan, *faults)


def _with_faults(plan: Plan, *faults: Fault) -> Plan:
    return replace(
        plan,
        topics=tuple(topic.with_configs({"cleanup.policy": "delete"}) for topic in plan.topics),
        writers=tuple(replace(writer, keys=0) for writer in plan.writers),
        faults=tuple(sorted((*plan.faults, *faults), key=lambda fault: fault.at)),
        has_policies=True,
    )


def _leader_learns_policy_late(random: Random) -> Plan:
    """Policies are created through a follower, while the leader's metadata is delayed or cut."""
    faults = [
        link(1.0, "delay", _METADATA, _LEADER, 2.5),
        Fault(1.5 + random.random() / 2, "mask_tokens", _FOLLOWER, lasts_s=1.0),
        link(4.5, "cut_one_way", _METADATA, _LEADER, 1.5),
        Fault(4.6 + random.random() / 2, "drop_secrets", _FOLLOWER, lasts_s=2.0),
    ]
    return _with_faults(scene_plan(faults, _WRITER, _KAFKA_WRITER, kafka=True))


def _policies_come_and_go(random: Random) -> Plan:
    """Appends wait for the worker when their topic loses its last policy, or the worker dies."""
    faults = [
        Fault(1.0 + 0.8 * turn, random.choice(("mask_tokens", "drop_secrets")), lasts_s=0.5)
        for turn in range(6)
    ]
    faults += [Fault(at, "kill_policy_worker", _LEADER, 1) for at in (1.2, 3.6)]
    return _with_faults(scene_plan(faults, _WRITER, _KAFKA_WRITER, kafka=True))


def _sealed_gaps(random: Random) -> Plan:
    """Followers miss markers, and catch up from sealed batches with gaps."""
    plan = SEALING_SCENES["sealed-transactions"](random)
    kinds = "mask_tokens", "drop_secrets"
    return _with_faults(plan, *(Fault(0.5, kind, lasts_s=plan.lasts_s) for kind in kinds))


POLICY_SCENES: dict[str, Callable[[Random], Plan]] = {
    scene.__name__.strip("_").replace("_", "-"): scene
    for scene in (_leader_learns_policy_late, _policies_come_and_go, _sealed_gaps)
}
