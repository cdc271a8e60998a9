"""``millstream health``: one line and an exit code, in the format of Nagios plug-ins."""

from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.health_assessment import (
    Assessment,
    Finding,
    Severity,
    assess,
    unreachable,
)
from millstream_server.cli.invocation.failures import Finished, sentence_of
from millstream_server.cli.invocation.invocation import Invocation


def health(invocation: Invocation) -> None:
    """Check the cluster as a Nagios plug-in: exit code 0 ok, 1 warning, 2 critical, 3 unknown."""
    try:
        assessment = assess_cluster(invocation)
    except Exception as error:  # noqa: BLE001 - Nagios needs a line and exit code 3 in any case
        text = f"the check itself failed: {type(error).__name__}: {error}"
        assessment = Assessment((Finding(Severity.UNKNOWN, text),), {})
    if invocation.output.for_people:
        print(assessment.nagios_line(), file=invocation.output.stdout)
    else:
        invocation.output.show(assessment.document())
    raise Finished(int(assessment.severity))


def assess_cluster(invocation: Invocation) -> Assessment:
    """Get the state of the cluster and assess it. A cluster that does not answer is critical."""
    from millstream import MillstreamError

    try:
        with invocation.admin() as admin:
            cluster = gateway.describe_cluster(admin)
            topics = gateway.list_topics(admin, include_internal=True)
            try:
                quorum = gateway.describe_quorum(admin)
            except MillstreamError:
                quorum = None
            try:
                disks = gateway.refusing_disks(admin)
            except MillstreamError:
                disks = {}  # a broker is down, which the rest tells
    except MillstreamError as error:
        return unreachable(sentence_of(error, invocation.bootstrap_servers))
    return assess(cluster, topics, quorum, disks)
