"""``millstream health``: one line and an exit code, in the format of Nagios plug-ins."""

from dataclasses import replace
from typing import TYPE_CHECKING

from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.broker_probe import probe_brokers
from millstream_server.cli.admin.health_assessment import Assessment, assess, unreachable
from millstream_server.cli.invocation.failures import Finished, sentence_of
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cluster.health_rules import (
    HELD_BACK,
    MISSING_LISTENER,
    RETENTION_NOT_APPLIED,
    SHARE_A_HOST,
    Finding,
    Severity,
)

if TYPE_CHECKING:
    from millstream import Admin


def health(invocation: Invocation) -> None:
    """Check the cluster as a Nagios plug-in.

    The command prints one line with performance data. The exit code is 0 for OK, 1 for a warning, 2
    for a critical problem, and 3 if the check itself failed. `millstream cluster health` runs the
    same check for people and scripts: it lists every problem, and it can wait until the cluster is
    healthy.
    """
    try:
        assessment = assess_cluster(invocation)
    except Exception as error:  # noqa: BLE001 - Nagios needs a line and exit code 3 in any case
        text = f"the check itself failed: {_reason(invocation, error)}"
        assessment = Assessment((Finding(Severity.UNKNOWN, text),), {})
    if invocation.output.for_people:
        invocation.output.line(assessment.nagios_line())
    else:
        invocation.output.show(assessment.document())
    raise Finished(int(assessment.severity))


def _reason(invocation: Invocation, error: Exception) -> str:
    from millstream import PermissionDeniedError

    if isinstance(error, PermissionDeniedError):
        return sentence_of(error, invocation.bootstrap_servers)
    return f"{type(error).__name__}: {error}"


def assess_cluster(invocation: Invocation) -> Assessment:
    """Fetch the state of the cluster and assess it. An unreachable cluster is critical.

    Raises PermissionDeniedError, because a caller that sees only a part cannot assess the whole.
    """
    from millstream import MillstreamError, PermissionDeniedError

    try:
        with invocation.admin() as admin:
            probe = probe_brokers(admin, gateway.describe_cluster(admin)["nodes"])
            # The probe may have waited for a broker that has been fenced meanwhile.
            cluster = gateway.describe_cluster(admin)
            topics = gateway.list_topics(admin, include_internal=True)
            try:
                quorum = gateway.describe_quorum(admin)
            except PermissionDeniedError:
                raise
            except MillstreamError:
                quorum = None
            assessment = assess(cluster, topics, quorum, probe.disk_problems, probe.silent_ids)
            return _with_broker_findings(assessment, admin)
    except PermissionDeniedError:
        raise
    except MillstreamError as error:
        return unreachable(sentence_of(error, invocation.bootstrap_servers))


def _with_broker_findings(assessment: Assessment, admin: "Admin") -> Assessment:
    """Correct the assessment with the brokers' own findings, because a client sees only the
    addresses of its listener. Through a named listener, brokers on different machines may have the
    same host, and no listener shows which other listeners a node lacks. Only the brokers know the
    ages of the transactions in their partitions, and the retention settings of the nodes."""
    from millstream import MillstreamError

    try:
        reported = {finding.text: finding.node_ids for finding in admin.describe_health().findings}
    except MillstreamError:  # Brokers of 0.2.0 have neither the call nor named listeners.
        return assessment
    findings = [
        finding
        for finding in assessment.findings
        if SHARE_A_HOST not in finding.text or finding.text in reported
    ]
    findings += (
        Finding(Severity.WARNING, text, node_ids, advisory=True)
        for text, node_ids in reported.items()
        if MISSING_LISTENER in text or HELD_BACK in text or RETENTION_NOT_APPLIED in text
    )
    return replace(assessment, findings=tuple(findings))
