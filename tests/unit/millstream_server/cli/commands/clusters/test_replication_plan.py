"""The plan of ``millstream cluster replicate``."""

import pytest

from millstream_server.cli.commands.clusters.replication_plan import (
    plan_replication,
    unavailable_brokers,
)
from millstream_server.cli.invocation.failures import CommandError

A, B = ("a", 0), ("b", 0)


def brokers(count, **states):
    """``states`` names the brokers for which a flag is set, such as ``fenced={3}``."""
    flags = ("fenced", "shuttingDown", "decommissioning")
    return [
        {
            "nodeId": one,
            "rack": "",
            "port": 9092,
            **{flag: one in states.get(flag, ()) for flag in flags},
        }
        for one in range(1, count + 1)
    ]


def plan(partitions, known, factor=None, moving=(), rejecting=()):
    unavailable = unavailable_brokers(known, rejecting)
    return plan_replication(partitions, moving, known, unavailable, factor)


def move(place, target, adding, removing=()):
    return {
        "topic": place[0],
        "partition": place[1],
        "targetReplicaIds": target,
        "addingReplicaIds": adding,
        "removingReplicaIds": removing,
    }


@pytest.mark.parametrize(
    ("known", "factor"),
    [
        (brokers(1), 1),
        (brokers(2), 2),
        (brokers(5), 3),
        (brokers(3, fenced={3}), 3),
        (brokers(3, decommissioning={3}), 2),
    ],
)
def test_the_default_factor_is_three_or_the_number_of_usable_brokers(known, factor):
    assert plan({}, known).factor == factor


def test_a_factor_above_the_number_of_brokers_is_rejected():
    with pytest.raises(CommandError, match="factor 4 exceeds the number of usable brokers, 3"):
        plan({A: (1,)}, brokers(3), 4)


def test_no_topic_is_lowered():
    assert plan({A: (1, 2, 3), B: (1,)}, brokers(3), 2).targets.keys() == {B}


def test_a_broker_that_is_down_is_avoided_and_blocks_only_the_partitions_that_need_it():
    found = plan({A: (1,), B: (2,)}, brokers(4, fenced={2}))
    assert {place: sorted(ids) for place, ids in found.targets.items()} == {A: [1, 3, 4]}
    assert (found.blocked, found.obstacle) == ({B}, "broker 2 is down")
    assert found.document()["blockedPartitions"] == [{"topic": "b", "partition": 0}]


def test_drained_brokers_and_full_disks_are_named():
    found = plan({A: (1,)}, brokers(3, shuttingDown={2}), rejecting={3})
    assert found.obstacle == "broker 2 is drained or stopping and broker 3 is rejecting writes"


def test_a_decommissioned_broker_gets_no_replica_and_no_leadership():
    found = plan({A: (1,), B: (2,)}, brokers(4, decommissioning={1}))
    assert found.targets[A][0] != 1
    assert sorted(found.targets[B]) == [2, 3, 4]


def test_a_running_reassignment_is_extended_awaited_or_left_alone():
    other = ("c", 0)
    moving = [move(A, [2], [2], [1]), move(B, [2, 1, 3], [2, 3]), move(other, [2, 3, 4], [4], [1])]
    found = plan({A: (2,), B: (2, 1, 3), other: (2, 3, 4)}, brokers(4), moving=moving)
    assert found.targets.keys() == {A}
    assert 2 in found.targets[A]
    assert found.running == {B: (2, 1, 3)}
    assert found.document()["topics"] == [
        {"topic": topic, "partitionCount": 1, "factorBefore": 1, "factorAfter": 3} for topic in "ab"
    ]
