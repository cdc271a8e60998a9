"""Applies the health rules to the documents that describe a cluster, without I/O.

The command line collects these documents itself, so it also works with nodes that do not serve
`DescribeHealth`.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from millstream_server.cli.admin.documents import target_ids
from millstream_server.cluster.health_rules import (
    ClusterFacts,
    Finding,
    NodeFacts,
    PartitionFacts,
    Severity,
    find_problems,
    worst,
)


@dataclass(frozen=True)
class Assessment:
    """The health of a cluster: its problems, and counts of its nodes, topics and partitions."""

    findings: tuple[Finding, ...]
    figures: Mapping[str, int]

    @property
    def severity(self) -> Severity:
        """The highest severity of the findings."""
        return worst(self.findings)

    @property
    def is_healthy(self) -> bool:
        """True if nothing has failed. There may still be advisory findings."""
        return all(finding.advisory for finding in self.findings)

    @property
    def summary(self) -> str:
        """The findings with the highest severity, or the counts if there are no findings."""
        texts = [each.text for each in self.findings if each.severity == self.severity]
        if texts:
            return "; ".join(texts)
        names = ("brokers", "coordinators", "topics", "partitions")
        return ", ".join(_counted(self.figures[name], name) for name in names)

    def document(self) -> dict[str, Any]:
        """Return the assessment as a machine-readable document."""
        return {
            "status": self.severity.name,
            "healthy": self.is_healthy,
            "findings": [
                {
                    "severity": finding.severity.name,
                    "text": finding.text,
                    "advisory": finding.advisory,
                }
                for finding in self.findings
            ],
            **self.figures,
        }

    def nagios_line(self) -> str:
        """Return the output line of a Nagios plug-in, with performance data."""
        data = " ".join(f"{name}={number}" for name, number in self.figures.items())
        return f"MILLSTREAM {self.severity.name} - {self.summary} | {data}"


def assess(
    cluster: Mapping[str, Any],
    topics: Sequence[Mapping[str, Any]],
    quorum: Mapping[str, Any] | None,
    disk_problems: Mapping[int, str] | None = None,
    silent_broker_ids: Collection[int] = (),
) -> Assessment:
    """Assess the documents that describe the cluster, all its topics and its metadata quorum.

    ``quorum`` is None if the quorum did not respond. ``disk_problems`` maps the ID of each broker
    that rejects writes to the reason.
    """
    nodes = [
        NodeFacts(
            node["nodeId"],
            node["roles"],
            node["fenced"],
            node["host"],
            node["rack"],
            node["decommissioning"],
        )
        for node in cluster["nodes"]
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
        for topic in topics
        for partition in topic["partitions"]
    ]
    quorum = quorum or {"nodes": []}
    facts = ClusterFacts(
        nodes,
        partitions,
        has_controller=cluster.get("controllerId") is not None,
        quorum_has_leader=quorum.get("leaderId") is not None,
        disconnected_voter_ids=[
            node["nodeId"] for node in quorum["nodes"] if not node["connected"]
        ],
        voter_ids=[node["nodeId"] for node in quorum["nodes"]],
        disk_problems=disk_problems or {},
        silent_broker_ids=silent_broker_ids,
    )
    figures = {
        "brokers": sum("broker" in node.roles and not node.fenced for node in nodes),
        "coordinators": sum("coordinator" in node.roles and not node.fenced for node in nodes),
        "topics": len(topics),
        "partitions": len(partitions),
        "leaderless_partitions": sum(not partition.has_leader for partition in partitions),
        "under_replicated_partitions": sum(partition.under_replicated for partition in partitions),
    }
    return Assessment(tuple(find_problems(facts)), figures)


def unreachable(text: str) -> Assessment:
    """Return the assessment of a cluster that does not respond."""
    return Assessment((Finding(Severity.CRITICAL, text),), {})


def _counted(number: int, plural: str) -> str:
    return f"{number} {plural.removesuffix('s') if number == 1 else plural}"
