"""The wording and the order of health findings."""

import pytest

from millstream_server.cluster.health_rules import (
    ClusterFacts,
    NodeFacts,
    PartitionFacts,
    find_problems,
)

ALL_ROLES = ("broker", "coordinator", "metadata")
HEALTHY = ClusterFacts([NodeFacts(1, ALL_ROLES, False)], [], True, True, (), {})


def with_down(roles, *node_ids):
    down = [NodeFacts(node_id, roles, True) for node_id in node_ids]
    return HEALTHY._replace(nodes=[*HEALTHY.nodes, *down])


def texts(facts, **options):
    return [finding.text for finding in find_problems(facts, **options)]


@pytest.mark.parametrize(
    ("node_ids", "text"),
    [
        ((2,), "broker 2 is down"),
        ((3, 2), "brokers 2 and 3 are down"),
        ((2, 3, 4), "brokers 2, 3 and 4 are down"),
    ],
)
def test_brokers_that_are_down_form_one_sentence(node_ids, text):
    [finding] = find_problems(with_down(["broker"], *node_ids))
    assert (finding.text, finding.node_ids) == (text, tuple(sorted(node_ids)))


def test_a_node_with_several_roles_is_named_once():
    facts = with_down(ALL_ROLES, 2)._replace(disconnected_voter_ids=[2], silent_broker_ids=[2])
    assert texts(facts) == ["node 2 is down"]


def test_problems_of_nodes_come_before_those_of_partitions():
    facts = HEALTHY._replace(
        partitions=[PartitionFacts("logs", 0, True, 2, 1, False, (1, 2))],
        silent_broker_ids=[1],
        disconnected_voter_ids=[4, 5],
        disk_problems={2: "the disk is full"},
    )
    assert texts(facts) == [
        "broker 1 is not responding",
        "metadata nodes 4 and 5 are not connected",
        "broker 2 rejects writes: the disk is full",
        "1 partition is under-replicated (logs:0)",
    ]


def test_hidden_topics_are_counted_but_not_named():
    partitions = [PartitionFacts(name, 0, True, 2, 1, False, (1, 2)) for name in ("hidden", "open")]
    facts = HEALTHY._replace(partitions=partitions)
    assert texts(facts, may_name="open".__eq__) == ["2 partitions are under-replicated (open:0, …)"]
    assert texts(facts, may_name=lambda name: False) == ["2 partitions are under-replicated"]
