"""The tiles at the top of the overview, which show whether the cluster is healthy."""

from dashboards import nodes, style
from dashboards.panels import Panel, state_tile, tile
from dashboards.promql import first_of, metric


def verdict() -> Panel:
    """The cluster's most serious problem."""
    loading = metric("coordinator_shards", 'state="loading"')
    no_coordinator = f"max({nodes.state('coordinator')}) == {nodes.DOWN}"
    # Each problem has a condition that returns a series if it applies. The worst comes first.
    problems = (
        ("No metrics", style.BAD, f"absent({metric('build_info')})"),
        ("No controller", style.BAD, f"absent({metric('active_controller')} == 1)"),
        ("Partitions offline", style.BAD, f"{metric('leaderless_partitions')} > 0"),
        ("Under min ISR", style.BAD, f"{metric('under_min_isr_partitions')} > 0"),
        ("Disk failed", style.BAD, f"{metric('log_dir_offline')} > 0"),
        ("Disk rejects writes", style.BAD, f"{metric('refusing_disks')} > 0"),
        ("No coordinator", style.BAD, no_coordinator),
        ("Archived records lost", style.BAD, f"{metric('archive_unreadable_partitions')} > 0"),
        ("Restore failing", style.BAD, f"{metric('restore_failing_partitions')} > 0"),
        ("Node down", style.WARNING, f"{nodes.state()} == {nodes.DOWN}"),
        ("Under-replicated", style.WARNING, f"{metric('under_replicated_partitions')} > 0"),
        ("Groups loading", style.WARNING, f"{loading} > 0"),
        ("Archive unusable", style.WARNING, f"{metric('archive_unusable')} > 0"),
        ("Uploads stopped", style.WARNING, f"{metric('archive_stopped_partitions')} > 0"),
        ("Uploads behind", style.WARNING, f"{metric('archive_behind_partitions')} > 0"),
        ("Backup overdue", style.WARNING, f"{metric('backup_overdue')} > 0"),
        ("Node not scraped", style.WARNING, f"{nodes.state()} == {nodes.NOT_SCRAPED}"),
    )
    states = {0: ("Healthy", style.GOOD)}
    alternatives = []
    for number, (text, color, condition) in enumerate(problems, start=1):
        states[number] = (text, color)
        alternatives.append(f"{number} * group({condition})")
    return state_tile(
        "Health",
        "The most serious current problem. For all problems and the affected partitions, run "
        "`millstream cluster health`.",
        first_of(*alternatives, "vector(0)"),
        states,
    )


def partitions(kind: str) -> str:
    """The controller's count of partitions of a kind, or no result if there is no controller.

    The other metadata nodes report 0, which would look healthy.
    """
    active = f"{metric('active_controller')} == 1"
    return f"max({metric(f'{kind}_partitions')} and on (job, instance) {active})"


def partition_tiles() -> list[Panel]:
    losses = f"increase({metric('possible_losses_total')}[$__range])"
    return [
        tile(
            "Offline partitions",
            "Partitions without a leader, which can be neither written nor read.",
            partitions("leaderless"),
            style.BAD_IF_ANY,
        ),
        tile(
            "Under min ISR",
            "Partitions whose ISR is smaller than min.insync.replicas. They reject writes with "
            "acks=all.",
            partitions("under_min_isr"),
            style.BAD_IF_ANY,
        ),
        tile(
            "Under-replicated",
            "Partitions with a replica that is not in the ISR.",
            partitions("under_replicated"),
            style.WARN_IF_ANY,
        ),
        tile(
            "At min ISR",
            "Partitions that will reject writes with acks=all if one more replica leaves the ISR. "
            "This is normal for a topic with one replica.",
            partitions("at_min_isr"),
        ),
        tile(
            "Possible losses",
            "Leader elections in the time range that may have lost acknowledged records.",
            f"round(sum({losses}))",
            style.BAD_IF_ANY,
        ),
        nodes.controller_tile(),
    ]
