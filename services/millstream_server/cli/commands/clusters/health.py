"""``millstream health``: one line and an exit code, in the format of Nagios plug-ins."""

from typing import TYPE_CHECKING

from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.clusters.broker_probe import probe_brokers
from millstream_server.cli.commands.clusters.health_assessment import (
    Assessment,
    findings_of,
    reported_counts,
)
from millstream_server.cli.invocation.failures import Finished
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity

if TYPE_CHECKING:
    from millstream import Admin


def health(invocation: Invocation) -> None:
    """Check the cluster as a Nagios plug-in.

    The command prints one line with performance data. The exit code is 0 for OK, 1 for a warning, 2
    for a critical problem, and 3 if the check itself failed. A stuck consumer group appears in the
    line, but does not change the exit code. `millstream cluster health` runs the same check for
    people and scripts: it lists every problem, and it can wait until the cluster is healthy.
    """
    try:
        assessment = assess_cluster(invocation)
    except Exception as error:  # noqa: BLE001 - Nagios needs a line and exit code 3 in any case
        text = f"the check itself failed: {_reason(invocation, error)}"
        assessment = Assessment((Finding(FindingCode.CHECK_FAILED, Severity.UNKNOWN, text),), {})
    if invocation.output.prints_tables:
        invocation.output.line(assessment.nagios_line())
    else:
        invocation.output.show(assessment.document())
    raise Finished(int(assessment.severity))


def _reason(invocation: Invocation, error: Exception) -> str:
    from millstream import PermissionDeniedError

    if isinstance(error, PermissionDeniedError):
        return invocation.explain(error)
    return f"{type(error).__name__}: {error}"


def assess_cluster(invocation: Invocation) -> Assessment:
    """Ask a broker for the health of the cluster. An unreachable cluster is critical.

    Raises PermissionDeniedError, because a caller that sees only a part cannot assess the whole.
    """
    from millstream import MillstreamError, PermissionDeniedError

    try:
        with invocation.admin() as admin:
            return _request_assessment(admin)
    except PermissionDeniedError:
        raise
    except MillstreamError as error:
        text = invocation.explain(error)
        return Assessment((Finding(FindingCode.CLUSTER_UNAVAILABLE, Severity.CRITICAL, text),), {})


def _request_assessment(admin: "Admin") -> Assessment:
    # The probe comes first, because a broker may be fenced while the probe waits for it.
    probe = probe_brokers(admin, gateway.describe_cluster(admin)["nodes"])
    reported = admin.describe_health()
    figures = reported_counts(reported)._asdict()
    if reported.backup_age_ms is not None:
        figures["backup_age_seconds"] = reported.backup_age_ms // 1000
    return Assessment(findings_of(reported.findings, probe.silent_ids), figures)
