"""Assesses a cluster through a broker of an earlier release. New rules need no change here.

Brokers of 0.2.0 do not serve `DescribeHealth`. Brokers of 0.3.0 report no codes, do not mark
advisory findings, and omit some counts. A version that no longer supports these brokers can delete
this module, and its two calls in ``health``.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.documents import target_ids
from millstream_server.cli.commands.clusters.broker_probe import BrokerProbe
from millstream_server.cli.commands.clusters.health_assessment import Assessment, findings_of
from millstream_server.cluster.health_rules import (
    ClusterFacts,
    NodeFacts,
    PartitionFacts,
    counts_of,
    find_problems,
)

if TYPE_CHECKING:
    from millstream import Admin, ClusterHealth

# Every advisory finding of 0.3.0 contains one of these phrases, and no other warning does.
_ADVICE = (": run `millstream ", "has two voters", "missing the listener", "share a host")


def assess_locally(admin: "Admin", probe: BrokerProbe) -> Assessment:
    """Apply the broker's rules to the facts that a client can collect."""
    facts = _with_quorum(_metadata_facts(admin, probe), admin)
    return Assessment(tuple(find_problems(facts)), counts_of(facts)._asdict())


def complete(health: "ClusterHealth", admin: "Admin", probe: BrokerProbe) -> Assessment:
    """Add the counts and the advisory marks to the response of a 0.3.0 broker."""
    marked = (
        replace(finding, advisory=True)
        if finding.status == "WARNING" and any(phrase in finding.text for phrase in _ADVICE)
        else finding
        for finding in health.findings
    )
    counts = counts_of(_metadata_facts(admin, probe))
    return Assessment(findings_of(marked, probe.silent_ids), counts._asdict())


def _metadata_facts(admin: "Admin", probe: BrokerProbe) -> ClusterFacts:
    """Describe the nodes and the partitions."""
    cluster = admin.describe_cluster()
    nodes = [
        NodeFacts(node.node_id, node.roles, node.fenced, node.host, node.rack, node.decommissioning)
        for node in cluster.nodes
    ]
    partitions = [
        PartitionFacts(
            topic["name"],
            partition["partition"],
            partition.get("leaderId") is not None,
            len(partition["replicaIds"]),
            len(partition["inSyncReplicaIds"]),
            partition["underMinInSyncReplicas"],
            target_ids(partition),
        )
        for topic in gateway.list_topics(admin, include_internal=True)
        for partition in topic["partitions"]
    ]
    return ClusterFacts(
        nodes,
        partitions,
        has_controller=cluster.controller_id is not None,
        quorum_has_leader=False,
        disconnected_voter_ids=(),
        disk_problems=probe.disk_problems,
        silent_broker_ids=probe.silent_ids,
    )


def _with_quorum(facts: ClusterFacts, admin: "Admin") -> ClusterFacts:
    """Add the state of the metadata quorum, if it responds."""
    from millstream import MillstreamError, PermissionDeniedError

    try:
        quorum = admin.describe_quorum()
    except PermissionDeniedError:
        raise
    except MillstreamError:
        return facts
    return facts._replace(
        quorum_has_leader=quorum.leader_id is not None,
        disconnected_voter_ids=[voter.node_id for voter in quorum.nodes if not voter.connected],
        voter_ids=[voter.node_id for voter in quorum.nodes],
    )
