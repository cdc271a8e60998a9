"""Presents the health that a broker reported, without I/O."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream_server.cluster.health_rules import (
    GROUP_FINDINGS,
    ClusterCounts,
    Finding,
    FindingCode,
    Severity,
    not_responding,
    worst,
)

if TYPE_CHECKING:
    from millstream import ClusterHealth, HealthFinding


@dataclass(frozen=True)
class Assessment:
    """The health of a cluster: its problems, and counts of its nodes, topics and partitions."""

    findings: tuple[Finding, ...]
    figures: Mapping[str, int]

    @property
    def severity(self) -> Severity:
        """The highest severity of the findings, except those about consumer groups."""
        return worst([finding for finding in self.findings if finding.code not in GROUP_FINDINGS])

    @property
    def is_healthy(self) -> bool:
        """True if nothing has failed. There may still be advisory findings."""
        return all(finding.advisory for finding in self.findings)

    @property
    def summary(self) -> str:
        """The findings with the highest severity, or the counts if there are no findings. Dropped
        errors and consumer groups are always included, because no exit code reports them."""
        of_cluster = [finding for finding in self.findings if finding.code not in GROUP_FINDINGS]
        shown = [finding for finding in of_cluster if finding.severity == self.severity]
        shown += [
            finding
            for finding in of_cluster
            if finding.code == FindingCode.POLICY_DROPS_ERRORS and finding not in shown
        ]
        text = "; ".join(finding.text for finding in shown) or self._counts()
        if of_groups := [one.text for one in self.findings if one.code in GROUP_FINDINGS]:
            text += f"; advisory warning, which does not change the status: {'; '.join(of_groups)}"
        return text

    def _counts(self) -> str:
        nouns = ("broker", "coordinator", "topic", "partition")
        texts = [counted(self.figures[f"{noun}s"], noun) for noun in nouns]
        if (age_s := self.figures.get("backup_age_seconds")) is not None:
            texts.append(f"backed up {format_duration(max(1, age_s) * 1000)} ago")
        return ", ".join(texts)

    def document(self) -> dict[str, Any]:
        """Return the assessment as a machine-readable document."""
        return {
            "status": self.severity.name,
            "healthy": self.is_healthy,
            "findings": [
                {
                    "code": str(finding.code),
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


def findings_of(
    reported: Iterable["HealthFinding"], silent_ids: Collection[int]
) -> tuple[Finding, ...]:
    """Return the broker's findings, after a warning about any other brokers that did not respond
    to this client. A broker cannot know whether clients can reach an advertised address."""
    findings = [
        Finding(found.code, Severity[found.status], found.text, found.node_ids, found.advisory)
        for found in reported
    ]
    failed_ids = (finding.node_ids for finding in findings if not finding.advisory)
    return (*not_responding(set(silent_ids).difference(*failed_ids)), *findings)


def reported_counts(health: "ClusterHealth") -> ClusterCounts:
    """Return the broker's counts."""
    counts = (
        health.broker_count,
        health.coordinator_count,
        health.topic_count,
        health.partition_count,
        health.leaderless_partition_count,
        health.under_replicated_partition_count,
    )
    return ClusterCounts._make(counts)
