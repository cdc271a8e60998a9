"""``millstream cluster confirm-retention``: apply a lower default retention."""

from typing import TYPE_CHECKING

from millstream_server.cli.admin.documents import document
from millstream_server.cli.admin.retention_estimates import format_deletion
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.cluster.health_rules import FindingCode, format_limit

if TYPE_CHECKING:
    from millstream import Admin

_SETTING_COLUMNS = (
    Column("setting", "setting"),
    Column("applied", "applied"),
    Column("after confirmation", "configured"),
)
_TOPIC_COLUMNS = (Column("topic", "topic"), Column("to delete now", "amount"))


def confirm(invocation: Invocation) -> None:
    """Apply the lower default retention of the nodes.

    The cluster remembers `log.retention.ms`, `log.retention.bytes` and `offsets.retention.minutes`,
    so that a forgotten setting deletes nothing. To lower one of them, restart the nodes with the
    new value, and run this command. It shows how much each topic loses, and asks for confirmation.
    """
    output = invocation.output
    with invocation.admin() as admin:
        preview = admin.preview_retention()
        if not preview.pending:
            _check_nodes_agree(admin)
            output.show(document(preview))
            output.note("no lower default retention awaits confirmation")
            return
        settings = [
            {
                "setting": change.setting,
                "applied": format_limit(change.setting, change.applied),
                "configured": format_limit(change.setting, change.configured),
            }
            for change in preview.pending
        ]
        topics = [{"topic": lost.topic, "amount": format_deletion(lost)} for lost in preview.topics]
        if hidden := preview.hidden_topic_count:
            topics.append({"topic": f"({hidden} hidden by ACLs)", "amount": "unknown"})
        output.show(
            document(preview),
            Table(_SETTING_COLUMNS, settings),
            Table(_TOPIC_COLUMNS, topics, empty="the retention of no topic changes"),
        )
        if invocation.dry_run:
            return
        invocation.confirm("Apply the lower retention, and delete the data that exceeds it?")
        admin.confirm_retention({change.setting: change.configured for change in preview.pending})
    output.note("the lower default retention now applies")


def _check_nodes_agree(admin: "Admin") -> None:
    """Raise CommandError if a node has a lower value that cannot be confirmed."""
    for finding in admin.describe_health().findings:
        if finding.code == FindingCode.RETENTION_MISMATCH:
            raise CommandError(f"nothing can be confirmed yet: {finding.text}")
