"""The panels about backups, restores and erasures."""

from dashboards.panels import Panel, graph
from dashboards.promql import metric


def graphs() -> list[Panel]:
    return [
        graph(
            "Age of the newest backup",
            "The records of this period would be lost together with all disks.",
            {"age": f"min({metric('backup_age_seconds')})"},
            "s",
        ).no_value("No backup"),
        graph(
            "Restores",
            "Partitions whose history is still being copied from a backup, and those that "
            "cannot read it.",
            {
                "in progress": f"max({metric('restore_pending_partitions')})",
                "failing": f"max({metric('restore_failing_partitions')})",
            },
            "short",
        ),
        graph(
            "Pending erasures",
            "Erasures that a replica, the archive or the continuous backup has not finished.",
            {"pending": f"max({metric('erasures_pending')})"},
            "short",
        ),
    ]
