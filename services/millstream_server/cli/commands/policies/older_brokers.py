"""Warns that the brokers of an older release do not report all risks of a policy."""

import re
from typing import TYPE_CHECKING

from millstream_server.cli.commands.policies import reports
from millstream_server.cli.invocation.output import Output

if TYPE_CHECKING:
    from millstream import Admin

_ASSESSING_RELEASE = (0, 6)


def warn_about_older_brokers(output: Output, admin: "Admin") -> None:
    """Print a warning if any running broker is too old, because each may respond to a call."""
    from millstream import MillstreamError

    try:
        nodes = admin.describe_cluster().nodes
    except MillstreamError:
        return  # The command's own calls report an unreachable cluster.
    versions = [node.version for node in nodes if "broker" in node.roles and not node.fenced]
    oldest = min(filter(None, versions), key=_release_of, default=None)
    if oldest and _release_of(oldest) < _ASSESSING_RELEASE:
        warning = f"A broker has version {oldest}, which is too old to assess a policy's risks."
        reports.warn(output, [warning])


def _release_of(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:2]))
