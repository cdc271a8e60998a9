"""The assessment of a cluster's health."""

from typing import Any

from millstream_server.cli.admin.health_assessment import assess, unreachable
from millstream_server.cluster.health_rules import Severity


def node(node_id: int, role: str, *, fenced: bool = False) -> dict[str, Any]:
    return {
        "nodeId": node_id,
        "roles": [role],
        "fenced": fenced,
        "host": "127.0.0.1",
        "rack": "",
        "decommissioning": False,
    }


def cluster(*nodes: dict[str, Any]) -> dict[str, Any]:
    return {"controllerId": 1, "nodes": list(nodes)}


def topic(
    leader: int | None = 1, in_sync: int = 1, replicas: int = 1, min_isr: int = 1
) -> dict[str, Any]:
    partition = {
        "partition": 0,
        "leaderId": leader,
        "replicaIds": list(range(1, replicas + 1)),
        "removingReplicaIds": [],
        "inSyncReplicaIds": [1, 2][:in_sync],
        "underMinInSyncReplicas": in_sync < min_isr,
    }
    return {"name": "logs", "partitions": [partition]}


GOOD = cluster(node(1, "metadata"), node(2, "broker"), node(3, "coordinator"))
QUORUM = {"leaderId": 1, "nodes": [{"nodeId": 1, "connected": True}]}


def test_a_healthy_cluster_is_ok():
    verdict = assess(GOOD, [topic()], QUORUM)
    assert verdict.severity is Severity.OK
    assert verdict.document()["healthy"] is True
    assert verdict.nagios_line() == (
        "MILLSTREAM OK - 1 broker, 1 coordinator, 1 topic, 1 partition | brokers=1 "
        "coordinators=1 topics=1 partitions=1 leaderless_partitions=0 "
        "under_replicated_partitions=0"
    )


def test_a_partition_without_a_leader_is_critical():
    verdict = assess(GOOD, [topic(leader=None, in_sync=0)], QUORUM)
    assert verdict.severity is Severity.CRITICAL
    assert verdict.summary == "1 partition is without a leader (logs:0)"


def test_a_lagging_replica_is_a_warning():
    verdict = assess(GOOD, [topic(in_sync=2, replicas=3, min_isr=2)], QUORUM)
    assert verdict.severity is Severity.WARNING
    assert "under-replicated" in verdict.summary


def test_a_partition_below_min_insync_replicas_is_critical():
    verdict = assess(GOOD, [topic(in_sync=2, replicas=3, min_isr=3)], QUORUM)
    assert verdict.severity is Severity.CRITICAL
    assert verdict.summary == (
        "1 partition is below min.insync.replicas and rejecting writes with acks=all (logs:0)"
    )


def test_a_broker_that_is_down_is_a_warning_and_all_of_them_critical():
    some = cluster(node(2, "broker"), node(4, "broker", fenced=True), node(3, "coordinator"))
    assert assess(some, [], QUORUM).summary == "broker 4 is down"
    none = cluster(node(4, "broker", fenced=True), node(3, "coordinator"))
    assert assess(none, [], QUORUM).severity is Severity.CRITICAL


def test_a_quorum_without_a_leader_is_critical():
    assert assess(GOOD, [], None).severity is Severity.CRITICAL
    assert assess(GOOD, [], {"nodes": []}).severity is Severity.CRITICAL


def test_a_metadata_node_that_is_not_connected_is_a_warning():
    quorum = {"leaderId": 1, "nodes": [{"nodeId": one, "connected": one != 5} for one in (1, 4, 5)]}
    assert assess(GOOD, [], quorum).summary == "metadata node 5 is not connected"


def test_the_worst_finding_is_the_summary():
    bad = cluster(node(2, "broker"), node(4, "broker", fenced=True), node(3, "coordinator"))
    verdict = assess(bad, [topic(leader=None, in_sync=2, replicas=2)], QUORUM)
    assert len(verdict.findings) == 2
    assert "without a leader" in verdict.summary


def test_a_cluster_that_does_not_answer_is_critical():
    assert unreachable("nobody there").nagios_line() == "MILLSTREAM CRITICAL - nobody there | "


def test_too_few_replicas_are_a_warning_that_leaves_the_cluster_healthy():
    verdict = assess(cluster(*GOOD["nodes"], node(4, "broker")), [topic()], QUORUM)
    assert verdict.nagios_line().startswith("MILLSTREAM WARNING - 1 topic has fewer than 2")
    assert verdict.is_healthy
    down = cluster(*GOOD["nodes"], node(4, "broker", fenced=True))
    assert not assess(down, [topic()], QUORUM).is_healthy


def test_a_metadata_node_that_is_not_a_voter_and_a_quorum_of_two_are_advisory_warnings():
    nodes = cluster(*GOOD["nodes"], node(4, "metadata"))
    verdict = assess(nodes, [], QUORUM)
    assert verdict.summary.startswith("metadata node 4 is not in the metadata quorum")
    assert (verdict.severity, verdict.is_healthy) == (Severity.WARNING, True)
    two = {"leaderId": 1, "nodes": [*QUORUM["nodes"], {"nodeId": 4, "connected": True}]}
    assert "has two voters" in assess(nodes, [], two).summary
