"""Turns a schedule into one with Kafka's clients."""

from dataclasses import replace
from random import Random

from tests.simulation.world.plan import MemberPlan, Plan

_KEYS = 12


def with_kafka(plan: Plan) -> Plan:
    """The same topics and faults, but all writers except the last use Kafka's protocol. One topic
    thus mixes both batch formats. Each partition is read through both protocols. On compacted
    topics, Kafka's writers also send keys and tombstones."""
    writers = [
        replace(one, kafka=True, keys=_KEYS if plan.topics[one.topic].compacted else 0)
        for one in plan.writers[:-1]
    ]
    topics = [
        topic.with_configs({"delete.retention.ms": "500"}) if topic.compacted else topic
        for topic in plan.topics
    ]
    return replace(
        plan,
        kafka=True,
        topics=tuple(topics),
        writers=(*writers, plan.writers[-1]),
        members=_members(plan),
    )


def _members(plan: Plan) -> tuple[MemberPlan, ...]:
    """Return either a classic group, or members with ``group.protocol=consumer`` and one SDK
    member."""
    protocol = Random(f"{plan.seed}/protocol").choice(("classic", "consumer"))
    return tuple(
        member if protocol == "consumer" and not number else replace(member, protocol=protocol)
        for number, member in enumerate(plan.members)
    )
