"""The codes, the wording and the order of health findings."""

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


def with_partition(**changes):
    partition = PartitionFacts("logs", 0, True, 3, 3, False, (1, 2, 3))
    return HEALTHY._replace(partitions=[partition._replace(**changes)])


@pytest.mark.parametrize(
    ("facts", "code", "severity"),
    [
        (with_down(["broker"], 2), "NODE_DOWN", "WARNING"),
        (HEALTHY._replace(nodes=[NodeFacts(1, ["coordinator"], False)]), "NO_BROKER", "CRITICAL"),
        (HEALTHY._replace(nodes=[NodeFacts(1, ["broker"], False)]), "NO_COORDINATOR", "CRITICAL"),
        (HEALTHY._replace(quorum_has_leader=False), "NO_QUORUM_LEADER", "CRITICAL"),
        (HEALTHY._replace(has_controller=False), "NO_CONTROLLER", "CRITICAL"),
        (HEALTHY._replace(disconnected_voter_ids=[5]), "VOTER_DISCONNECTED", "WARNING"),
        (HEALTHY._replace(disk_problems={1: "full"}), "DISK_REJECTS_WRITES", "CRITICAL"),
        (with_partition(has_leader=False, under_min_isr=True), "LEADERLESS_PARTITIONS", "CRITICAL"),
        (with_partition(under_min_isr=True), "UNDER_MIN_ISR", "CRITICAL"),
        (with_partition(isr_count=2), "UNDER_REPLICATED", "WARNING"),
    ],
)
def test_each_failure_has_a_code_and_a_severity(facts, code, severity):
    [finding] = find_problems(facts)
    assert (finding.code, finding.severity.name, finding.advisory) == (code, severity, False)


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"voter_ids": [2]}, "NOT_A_VOTER"),
        ({"voter_ids": [1, 2]}, "TWO_VOTERS"),
        ({"retention": [("log.retention.ms", 90, {1: 7, 2: 7})]}, "RETENTION_UNCONFIRMED"),
        ({"retention": [("log.retention.ms", 90, {1: 7, 2: 90})]}, "RETENTION_MISMATCH"),
    ],
)
def test_voters_and_retention_settings_get_advisory_warnings(changes, code):
    [finding] = find_problems(HEALTHY._replace(**changes))
    assert (finding.code, finding.severity.name, finding.advisory) == (code, "WARNING", True)


def test_a_node_with_several_roles_is_named_once():
    facts = with_down(ALL_ROLES, 2)._replace(disconnected_voter_ids=[2], silent_broker_ids=[2])
    assert texts(facts) == ["node 2 is down"]


def test_a_transaction_that_stays_open_is_an_advisory_warning():
    ages_ms = {"recent": 600_000, "orders": 600_001, "hidden": 600_001}
    partitions = [
        PartitionFacts(name, 0, True, 1, 1, False, (1,), age) for name, age in ages_ms.items()
    ]
    [finding] = find_problems(
        HEALTHY._replace(partitions=partitions), lambda name: name != "hidden"
    )
    assert finding.advisory
    assert finding.text == (
        "2 partitions are held back by a transaction that has been open for over ten minutes "
        "(orders:0, …): run `millstream transaction list`"
    )


def test_problems_of_nodes_come_before_those_of_partitions():
    facts = HEALTHY._replace(
        partitions=[PartitionFacts("logs", 0, True, 2, 1, False, (1, 2))],
        silent_broker_ids=[1],
        disconnected_voter_ids=[4, 5],
        disk_problems={2: "the disk is full"},
    )
    assert texts(facts) == [
        "broker 1 is not responding: check the process, the network and advertised.listeners",
        "metadata nodes 4 and 5 are not connected",
        "broker 2 rejects writes: the disk is full",
        "1 partition is under-replicated (logs:0)",
    ]


def test_running_nodes_that_lack_a_port_of_a_named_listener_get_an_advisory_finding():
    both = [("EXTERNAL", "listeners"), ("EXTERNAL", "kafka.listener")]
    ports = {1: both, 2: both[:1], 3: []}
    nodes = [NodeFacts(one, ALL_ROLES, False, named_ports=ports[one]) for one in ports]
    lacks = "missing the listener EXTERNAL, which other nodes have: add it to"
    assert texts(HEALTHY._replace(nodes=nodes)) == [
        f"nodes 2 and 3 are {lacks} kafka.listener, and restart",
        f"node 3 is {lacks} listeners, and restart",
    ]
    [finding] = find_problems(HEALTHY._replace(nodes=nodes[::2]))
    assert finding.text == f"node 3 is {lacks} kafka.listener and listeners, and restart"
    assert finding.advisory
    down = [nodes[0], nodes[2]._replace(fenced=True)]
    assert texts(HEALTHY._replace(nodes=down)) == ["node 3 is down"]


def test_hidden_topics_are_counted_but_not_named():
    partitions = [PartitionFacts(name, 0, True, 2, 1, False, (1, 2)) for name in ("hidden", "open")]
    facts = HEALTHY._replace(partitions=partitions)
    assert texts(facts, may_name="open".__eq__) == ["2 partitions are under-replicated (open:0, …)"]
    assert texts(facts, may_name=lambda name: False) == ["2 partitions are under-replicated"]


def layout(racks, partitions=(), host="127.0.0.1"):
    """Brokers with these racks and ids from 1, and partitions as pairs of topic and replicas."""
    return HEALTHY._replace(
        nodes=[NodeFacts(one, ALL_ROLES, False, host, rack) for one, rack in enumerate(racks, 1)],
        partitions=[
            PartitionFacts(topic, number, True, len(ids), len(ids), False, ids)
            for number, (topic, ids) in enumerate(partitions)
        ],
    )


def test_topics_with_fewer_replicas_than_possible_get_an_advisory_warning():
    facts = layout([""] * 4, [("a", (1,)), ("a", (2,)), ("b", (1, 2)), ("c", (1, 2, 3))])
    [finding] = find_problems(facts)
    advice = ": run `millstream cluster replicate`"
    assert finding.text == f"2 topics have fewer than 3 replicas (a, b){advice}"
    assert finding.advisory
    assert texts(facts, may_name="b".__eq__) == [
        f"2 topics have fewer than 3 replicas (b, …){advice}"
    ]


def test_a_decommissioned_broker_is_not_counted_as_a_place_for_replicas():
    facts = layout(["", ""], [("a", (1,))])
    assert len(texts(facts)) == 1
    first, second = facts.nodes
    assert texts(facts._replace(nodes=[first, second._replace(decommissioning=True)])) == []


def test_replicas_in_one_rack_get_a_warning_only_if_they_could_be_spread():
    assert texts(layout("aab", [("logs", (1, 2, 3))])) == []
    assert texts(layout("aabc", [("logs", (1, 2, 3)), ("logs", (1, 3, 4))])) == [
        "1 partition is spread unevenly over racks (logs:0): "
        "run `millstream partition reassign --balance`"
    ]


@pytest.mark.parametrize(
    ("host", "racks", "warns"),
    [
        ("big.example.org", ["", ""], True),
        ("192.0.2.1", ["big", ""], True),
        ("big.example.org", ["big", "big"], False),
        ("big.example.org", [""], False),
        ("127.0.0.2", ["", ""], False),
        ("::1", ["", ""], False),
        ("localhost", ["", ""], False),
    ],
)
def test_brokers_that_share_a_real_host_need_racks(host, racks, warns):
    starts = [text.partition(",")[0] for text in texts(layout(racks, host=host))]
    assert starts == (["brokers 1 and 2 share a host"] if warns else [])


@pytest.mark.parametrize(("count", "step"), [(1, "restore the file"), (3, "start a broker")])
def test_corruption_that_needs_an_operator_is_reported_with_the_next_step(count, step):
    assert not texts(with_partition(damaged_ids=[1]))
    facts = with_partition(has_leader=False, damaged_ids=[1], replica_count=count)
    _, finding = find_problems(facts)
    assert (finding.code, finding.node_ids) == ("CORRUPT_PARTITIONS", (1,))
    assert finding.text.startswith(f"1 partition is corrupt on broker 1 (logs:0): {step}")
    assert "logs:0" not in str(texts(facts, may_name=lambda topic: False))
