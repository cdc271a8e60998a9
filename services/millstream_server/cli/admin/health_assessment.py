"""Assesses the health of a cluster from its description, without I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any


class Severity(IntEnum):
    """The severities of Nagios, with its exit codes."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


@dataclass(frozen=True)
class Finding:
    """A problem of the cluster."""

    severity: Severity
    text: str


@dataclass(frozen=True)
class Assessment:
    """The health of a cluster: its problems, and counts of its nodes, topics and partitions."""

    findings: tuple[Finding, ...]
    figures: Mapping[str, int]

    @property
    def severity(self) -> Severity:
        """The highest severity of the findings."""
        return max((finding.severity for finding in self.findings), default=Severity.OK)

    @property
    def summary(self) -> str:
        """The findings with the highest severity, or the counts if there are no findings."""
        worst = [each.text for each in self.findings if each.severity == self.severity]
        if worst:
            return "; ".join(worst)
        names = ("brokers", "coordinators", "topics", "partitions")
        return ", ".join(_counted(self.figures[name], name) for name in names)

    def document(self) -> dict[str, Any]:
        """Return the assessment as a machine-readable document."""
        return {
            "status": self.severity.name,
            "healthy": self.severity == Severity.OK,
            "findings": [
                {"severity": finding.severity.name, "text": finding.text}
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
) -> Assessment:
    """Assess the documents that describe the cluster, all its topics and its metadata quorum.

    ``quorum`` is None if the quorum did not respond. ``disk_problems`` maps the ID of each broker
    that rejects writes to the reason.
    """
    nodes = cluster["nodes"]
    brokers = [node for node in nodes if "broker" in node["roles"]]
    coordinators = [node for node in nodes if "coordinator" in node["roles"]]
    partitions = [
        (topic["name"], partition) for topic in topics for partition in topic["partitions"]
    ]
    leaderless = [entry for entry in partitions if entry[1].get("leaderId") is None]
    under_min_isr = [
        entry
        for entry in partitions
        if entry[1]["underMinInSyncReplicas"] and entry[1].get("leaderId") is not None
    ]
    lagging = [
        entry
        for entry in partitions
        if len(entry[1]["inSyncReplicaIds"]) < len(entry[1]["replicaIds"])
    ]
    findings = [
        *_check_nodes("broker", brokers),
        *_check_nodes("coordinator", coordinators),
        *_check_partitions(Severity.CRITICAL, "without a leader", leaderless),
        *_check_partitions(
            Severity.CRITICAL,
            "below min.insync.replicas and rejecting writes with acks=all",
            under_min_isr,
        ),
        *_check_partitions(Severity.WARNING, "under-replicated", lagging),
        *_check_quorum(cluster, quorum),
        *_check_disks(disk_problems or {}),
    ]
    figures = {
        "brokers": sum(not node["fenced"] for node in brokers),
        "coordinators": sum(not node["fenced"] for node in coordinators),
        "topics": len(topics),
        "partitions": len(partitions),
        "leaderless_partitions": len(leaderless),
        "under_replicated_partitions": len(lagging),
    }
    return Assessment(tuple(findings), figures)


def unreachable(text: str) -> Assessment:
    """Return the assessment of a cluster that does not respond."""
    return Assessment((Finding(Severity.CRITICAL, text),), {})


def _check_nodes(role: str, nodes: Sequence[Mapping[str, Any]]) -> list[Finding]:
    down = [node["nodeId"] for node in nodes if node["fenced"]]
    if not nodes or len(down) == len(nodes):
        return [Finding(Severity.CRITICAL, f"no {role} is up")]
    if down:
        return [Finding(Severity.WARNING, f"{role} {_numbers(down)} is down")]
    return []


def _check_partitions(
    severity: Severity, state: str, partitions: Sequence[tuple[str, Mapping[str, Any]]]
) -> list[Finding]:
    if not partitions:
        return []
    shown = ", ".join(f"{topic}:{partition['partition']}" for topic, partition in partitions[:3])
    more = ", …" if len(partitions) > 3 else ""
    count = "1 partition is" if len(partitions) == 1 else f"{len(partitions)} partitions are"
    return [Finding(severity, f"{count} {state} ({shown}{more})")]


def _check_disks(problems: Mapping[int, str]) -> list[Finding]:
    return [
        Finding(Severity.CRITICAL, f"broker {node_id} rejects writes: {reason}")
        for node_id, reason in sorted(problems.items())
    ]


def _check_quorum(cluster: Mapping[str, Any], quorum: Mapping[str, Any] | None) -> list[Finding]:
    if quorum is None or quorum.get("leaderId") is None:
        return [Finding(Severity.CRITICAL, "the metadata quorum has no leader")]
    findings = []
    if cluster.get("controllerId") is None:
        findings.append(Finding(Severity.CRITICAL, "there is no active controller"))
    disconnected = [node["nodeId"] for node in quorum["nodes"] if not node["connected"]]
    if disconnected:
        findings.append(
            Finding(Severity.WARNING, f"metadata node {_numbers(disconnected)} is not connected")
        )
    return findings


def _counted(number: int, plural: str) -> str:
    return f"{number} {plural.removesuffix('s') if number == 1 else plural}"


def _numbers(ids: Sequence[int]) -> str:
    return ", ".join(str(node_id) for node_id in ids)
