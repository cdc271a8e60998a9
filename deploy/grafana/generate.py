"""Generates the Grafana dashboard from code. Usage: python generate.py OUTPUT_FOLDER"""

import sys
from pathlib import Path

from grafana_foundation_sdk.builders import dashboard, prometheus, stat, timeseries
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import dashboard as model

DATASOURCE = model.DataSourceRef(type_val="prometheus", uid="$datasource")
CLUSTER = 'cluster=~"$cluster"'
TOPIC = f'{CLUSTER},topic=~"$topic"'
GROUP = f'{CLUSTER},group=~"$group"'
RATE = "[$__rate_interval]"


def query(expression: str, legend: str = "") -> prometheus.Dataquery:
    return prometheus.Dataquery().expr(expression).legend_format(legend or "__auto")


def number(title: str, healthy: str, *queries: prometheus.Dataquery) -> stat.Panel:
    """A tile of the top row. ``healthy`` describes the value of a healthy cluster."""
    panel = stat.Panel().title(title).description(healthy).datasource(DATASOURCE)
    for index, target in enumerate(queries):
        panel = panel.with_target(target.ref_id(chr(ord("A") + index)))
    return panel.height(4).span(3)


def graph(
    title: str, unit: str, description: str, *queries: prometheus.Dataquery
) -> timeseries.Panel:
    panel = (
        timeseries.Panel()
        .title(title)
        .description(description)
        .unit(unit)
        .min(0)
        .datasource(DATASOURCE)
        .height(8)
        .span(12)
    )
    for index, target in enumerate(queries):
        panel = panel.with_target(target.ref_id(chr(ord("A") + index)))
    return panel


def variable(name: str, expression: str) -> dashboard.QueryVariable:
    return (
        dashboard.QueryVariable(name)
        .label(name.capitalize())
        .datasource(DATASOURCE)
        .query(expression)
        .refresh(model.VariableRefresh.ON_TIME_RANGE_CHANGED)
        .multi(True)
        .include_all(True)
        .all_value(".*")
    )


def across(function: str, labels: str, metric: str, selector: str) -> str:
    return f"{function} by ({labels}) ({metric}{{{selector}}})"


def rate_by(labels: str, metric: str, selector: str) -> str:
    return f"sum by ({labels}) (rate({metric}{{{selector}}}{RATE}))"


def quantile(fraction: str, histogram: str, selector: str) -> str:
    return f"histogram_quantile({fraction}, {rate_by('le', histogram + '_bucket', selector)})"


def health_row(board: dashboard.Dashboard) -> dashboard.Dashboard:
    # The controller counts partitions, because no broker can report a partition whose brokers are
    # all down.
    def partitions(metric: str) -> prometheus.Dataquery:
        return query(f"sum(millstream_{metric}_partitions{{{CLUSTER}}})")

    seen = query(f"count(millstream_broker_info{{{CLUSTER}}})", "seen")
    expected = query(f'count(millstream_node_up{{{CLUSTER},node_role="broker"}})', "expected")
    controllers = query(f"sum(millstream_active_controller{{{CLUSTER}}})")
    losses = query(f"sum(increase(millstream_possible_losses_total{{{CLUSTER}}}[$__range]))")
    return (
        board.with_row(dashboard.Row("Health"))
        .with_panel(number("Brokers", "Healthy: seen equals expected.", seen, expected))
        .with_panel(number("Active controllers", "Healthy: 1.", controllers))
        .with_panel(number("Offline partitions", "Healthy: 0.", partitions("leaderless")))
        .with_panel(number("Under-replicated", "Healthy: 0.", partitions("under_replicated")))
        .with_panel(number("Under min ISR", "Healthy: 0.", partitions("under_min_isr")))
        .with_panel(
            number("At min ISR", "Healthy: 0 with three replicas.", partitions("at_min_isr"))
        )
        .with_panel(number("Possible losses", "Elections that may have lost records.", losses))
    )


def resources_row(board: dashboard.Dashboard) -> dashboard.Dashboard:
    free, total = (f"millstream_disk_{what}_bytes{{{CLUSTER}}}" for what in ("free", "total"))
    errors = rate_by("api, code", "millstream_request_errors_total", CLUSTER)
    committed = f"max by (cluster) (millstream_raft_commit_index{{{CLUSTER}}})"
    applied = f"millstream_raft_applied_index{{{CLUSTER}}}"
    raft_lag = f"clamp_min({committed} - on (cluster) group_right () {applied}, 0)"
    ends = f"millstream_certificate_expiry_timestamp_seconds{{{CLUSTER}}} - time()"
    # Other programs that Prometheus scrapes have metrics with the same names.
    ours = f"and on (job, instance) millstream_build_info{{{CLUSTER}}}"
    descriptors = f"process_open_fds{{{CLUSTER}}} / process_max_fds{{{CLUSTER}}} {ours}"
    memory = f"process_resident_memory_bytes{{{CLUSTER}}} {ours}"
    return (
        board.with_row(dashboard.Row("Resources and errors"))
        .with_panel(
            graph(
                "Free disk space",
                "percentunit",
                "Free fraction of each broker's disk. Near 0, the broker rejects writes.",
                query(f"{free} / {total}", "{{instance}}"),
            )
        )
        .with_panel(
            graph(
                "Request errors",
                "short",
                "Failed requests or partitions per second, by reason.",
                query(errors, "{{api}} {{code}}"),
            )
        )
        .with_panel(
            graph(
                "Raft lag",
                "short",
                "Committed entries that a metadata node has not applied yet.",
                query(raft_lag, "{{instance}}"),
            )
        )
        .with_panel(
            graph(
                "Certificates expire in",
                "s",
                "Time until each node's certificate expires. Empty without TLS.",
                query(ends, "{{instance}}"),
            )
        )
        .with_panel(
            graph(
                "File descriptors",
                "percentunit",
                "Open file descriptors as a fraction of each process's limit.",
                query(descriptors, "{{instance}}"),
            )
        )
        .with_panel(
            graph("Memory", "bytes", "Resident memory by process.", query(memory, "{{instance}}"))
        )
    )


def throughput_row(board: dashboard.Dashboard) -> dashboard.Dashboard:
    def flow(what: str) -> tuple[prometheus.Dataquery, prometheus.Dataquery]:
        return (
            query(rate_by("topic", f"millstream_topic_{what}_in_total", TOPIC), "in {{topic}}"),
            query(rate_by("topic", f"millstream_topic_{what}_out_total", TOPIC), "out {{topic}}"),
        )

    produce = f'{CLUSTER},api="produce"'
    duration = "millstream_request_duration_seconds"
    stage = "millstream_request_stage_seconds"
    total, calls = (rate_by("stage", stage + part, CLUSTER) for part in ("_sum", "_count"))
    mean = f"{total} / {calls}"
    return (
        board.with_row(dashboard.Row("Throughput"))
        .with_panel(graph("Records", "short", "Records per second.", *flow("records")))
        .with_panel(graph("Bytes", "Bps", "Bytes of batches per second.", *flow("bytes")))
        .with_panel(
            graph(
                "Produce latency",
                "s",
                "Time from receiving a request to sending its response.",
                query(quantile("0.5", duration, produce), "p50"),
                query(quantile("0.99", duration, produce), "p99"),
            )
        )
        .with_panel(
            graph("Produce stages", "s", "Mean time in each stage.", query(mean, "{{stage}}"))
        )
    )


def replication_row(board: dashboard.Dashboard) -> dashboard.Dashboard:
    def lag(unit: str) -> prometheus.Dataquery:
        metric = f"millstream_replica_lag_{unit}"
        return query(across("max", "topic, replica", metric, TOPIC), "{{topic}} on {{replica}}")

    in_sync = across("min", "topic", "millstream_partition_in_sync_replicas", TOPIC)
    flush = "millstream_log_flush_duration_seconds"
    worst = "Worst partition of each topic and replica"
    return (
        board.with_row(dashboard.Row("Replication"))
        .with_panel(
            graph(
                "ISR lag in seconds",
                "s",
                f"{worst}. Compare with replica.lag.time.max.ms.",
                lag("seconds"),
            )
        )
        .with_panel(graph("ISR lag in records", "short", f"{worst}.", lag("records")))
        .with_panel(
            graph(
                "In-sync replicas",
                "short",
                "Smallest ISR of each topic.",
                query(in_sync, "{{topic}}"),
            )
        )
        .with_panel(
            graph(
                "Sync to disk",
                "s",
                "Duration of one write and sync of a log directory.",
                query(quantile("0.5", flush, CLUSTER), "p50"),
                query(quantile("0.99", flush, CLUSTER), "p99"),
            )
        )
    )


def changes_row(board: dashboard.Dashboard) -> dashboard.Dashboard:
    copied = "millstream_replication_bytes"
    return (
        board.with_row(dashboard.Row("Elections and ISR changes"))
        .with_panel(
            graph(
                "ISR changes",
                "short",
                "ISR shrinks and expansions per second.",
                query(f"sum(rate(millstream_isr_shrinks_total{{{CLUSTER}}}{RATE}))", "shrinks"),
                query(f"sum(rate(millstream_isr_expands_total{{{CLUSTER}}}{RATE}))", "expands"),
            )
        )
        .with_panel(
            graph(
                "Elections",
                "short",
                "Leader elections per second, by kind.",
                query(rate_by("kind", "millstream_leader_elections_total", CLUSTER), "{{kind}}"),
            )
        )
        .with_panel(
            graph(
                "Replication traffic",
                "Bps",
                "Bytes replicated per second, by broker.",
                query(rate_by("instance", f"{copied}_in_total", CLUSTER), "in {{instance}}"),
                query(rate_by("instance", f"{copied}_out_total", CLUSTER), "out {{instance}}"),
            )
        )
        .with_panel(
            graph(
                "Preferred leader imbalance",
                "short",
                "Partitions whose leader is not the preferred replica.",
                query(f"sum(millstream_preferred_leader_imbalance{{{CLUSTER}}})", "partitions"),
            )
        )
    )


def consumer_row(board: dashboard.Dashboard) -> dashboard.Dashboard:
    def group(function: str, labels: str, what: str, legend: str) -> prometheus.Dataquery:
        return query(across(function, labels, f"millstream_consumer_group_{what}", GROUP), legend)

    by_topic, legend = "group, topic", "{{group}} {{topic}}"
    overload = query(
        f"rate(millstream_overloaded_seconds_total{{{CLUSTER}}}[$__rate_interval])", "{{instance}}"
    )
    loop_lag = query(f"millstream_event_loop_lag_seconds{{{CLUSTER}}}", "{{instance}}")
    return (
        board.with_row(dashboard.Row("Consumer groups"))
        .with_panel(
            graph(
                "Consumer lag in records",
                "short",
                "Records after the group's committed offsets.",
                group("sum", by_topic, "lag_records", legend),
            )
        )
        .with_panel(
            graph(
                "Consumer lag in seconds",
                "s",
                "Age of the oldest record that a group has not committed.",
                group("max", by_topic, "lag_seconds", legend),
            )
        )
        .with_panel(
            graph("Members", "short", "By group.", group("sum", "group", "members", "{{group}}"))
        )
        .with_panel(graph("Event-loop lag", "s", "Above 0.1 s, heartbeats are at risk.", loop_lag))
        .with_panel(
            graph(
                "Overload",
                "percentunit",
                "The fraction of the time during which clients waited for a node's CPU.",
                overload,
            )
        )
    )


def overview() -> dashboard.Dashboard:
    source = dashboard.DatasourceVariable("datasource").label("Data source").type("prometheus")
    board = (
        dashboard.Dashboard("Millstream overview")
        .uid("millstream-overview")
        .description("Health, throughput, ISR lag and consumer lag of a Millstream cluster.")
        .tags(["millstream"])
        .refresh("30s")
        .time("now-1h", "now")
        .timezone("browser")
        .tooltip(model.DashboardCursorSync.CROSSHAIR)
        .with_variable(source)
    )
    for name, metric in (
        ("cluster", "millstream_build_info"),
        ("topic", "millstream_partition_log_end_offset"),
        ("group", "millstream_consumer_group_members"),
    ):
        board = board.with_variable(variable(name, f"label_values({metric}, {name})"))
    for row in (
        health_row,
        resources_row,
        throughput_row,
        replication_row,
        changes_row,
        consumer_row,
    ):
        board = row(board)
    return board


def main() -> None:
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    text = JSONEncoder(sort_keys=True, indent=2).encode(overview().build())
    (folder / "millstream-overview.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
