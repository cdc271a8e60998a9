"""The interface of alerts."""

from typing import Protocol

from millstream_server.cluster.health_rules import Finding


class AlertFeature(Protocol):
    """Evaluates the alert rules, on one broker of the cluster."""

    async def findings(self, *, may_name_rules: bool, is_secured: bool) -> list[Finding]:
        """Report the problems of alerting. Rules need an owner only if the cluster is secured."""
