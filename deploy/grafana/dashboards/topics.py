"""The dashboard of topics, and the panels about topics that the overview shares."""

from grafana_foundation_sdk.models import dashboard as model

from dashboards import archive, groups, layout, links, style
from dashboards.layout import Line
from dashboards.panels import Panel, graph, tile
from dashboards.promql import TOP, TOPIC, by, metric, per_node, rate, top_gauges, top_rates
from dashboards.tables import ROWS, Column, table

# A follower leaves the ISR after replica.lag.time.max.ms.
_LAG_S: style.Limits = (style.GOOD, {1: style.WARNING, 10: style.BAD})
_NEEDS_PARTITIONS = "Needs metrics.level=partition."


def lag_graphs(*matchers: str) -> list[Panel]:
    def worst(unit: str) -> dict[str, str]:
        series = metric(f"topic_replica_lag_{unit}", *matchers)
        return {"{{topic}} on broker {{replica}}": top_gauges("max", "topic, replica", series)}

    shown = f"Shows the worst partition for the {TOP} worst pairs of topic and broker."
    return [
        graph(
            "ISR lag in seconds",
            "Time since a follower was last caught up with its leader. After "
            f"replica.lag.time.max.ms, it leaves the ISR. {shown}",
            worst("seconds"),
            "s",
            _LAG_S,
        ),
        graph(
            "ISR lag in records",
            f"Records by which a follower is behind its leader. {shown}",
            worst("records"),
        ),
    ]


def size_graph(*matchers: str) -> Panel:
    return graph(
        "Topic sizes",
        f"Disk space of the {TOP} largest topics, summed over their replicas on running brokers.",
        {"{{topic}}": top_gauges("sum", "topic", metric("topic_size_bytes", *matchers))},
        "bytes",
    )


def summary(*matchers: str) -> Panel:
    def flow(what: str) -> str:
        return by("sum", "topic", rate(metric(f"topic_{what}_total", *matchers)))

    size = by("sum", "topic", metric("topic_size_bytes", *matchers))
    lag = by("max", "topic", metric("topic_replica_lag_seconds", *matchers))
    return table(
        "Topics",
        "The size includes all replicas on running brokers. Click a topic to see its details.",
        {"topic": "Topic"},
        [
            Column("Size", size, "bytes"),
            Column("Records in/s", flow("records_in")),
            Column("Bytes in", flow("bytes_in"), "Bps"),
            Column("Bytes out", flow("bytes_out"), "Bps"),
            Column("ISR lag", lag, "s", _LAG_S),
        ],
        sort_by="Size",
    )


def _partition(name: str) -> str:
    return by("max", "topic, partition", metric(name, TOPIC))


def _tiles() -> list[Panel]:
    def flow(what: str) -> str:
        return f"sum({rate(metric(f'topic_{what}_total', TOPIC))})"

    missing = (
        f"{_partition('partition_replicas')} > bool {_partition('partition_in_sync_replicas')}"
    )
    return [
        tile("Records in/s", "Records that producers append per second.", flow("records_in")),
        tile("Bytes in", "Bytes that producers append per second.", flow("bytes_in"), unit="Bps"),
        tile("Bytes out", "Bytes sent to consumers per second.", flow("bytes_out"), unit="Bps"),
        tile(
            "Size",
            "Disk space of all replicas on running brokers.",
            f"sum({metric('topic_size_bytes', TOPIC)})",
            unit="bytes",
        ),
        tile(
            "Partitions",
            f"Partitions with a replica on a running broker. {_NEEDS_PARTITIONS}",
            f"count({_partition('partition_replicas')})",
        ),
        tile(
            "Under-replicated",
            f"Partitions with a replica that is not in the ISR. {_NEEDS_PARTITIONS}",
            f"sum({missing})",
            style.WARN_IF_ANY,
        ),
    ]


def _traffic(what: str, unit: str) -> list[Panel]:
    return [
        graph(
            f"{what.capitalize()} {direction}",
            f"{what.capitalize()} {meaning} per second, for the {TOP} busiest topics.",
            {"{{topic}}": top_rates("topic", metric(f"topic_{what}_{direction}_total", TOPIC))},
            unit,
        )
        for direction, meaning in (("in", "that producers append"), ("out", "sent to consumers"))
    ]


def _partitions() -> Panel:
    replicas, in_sync = _partition("partition_replicas"), _partition("partition_in_sync_replicas")
    # Only the leader of a partition reports the lag of its replicas.
    leader = per_node(metric("replica_lag_records", TOPIC), "group", "topic", "partition")
    return table(
        "Partition details",
        f"Up to {ROWS} partitions, under-replicated ones first. The lag is that of the slowest "
        "follower, and the size is that of the largest replica. A partition is missing if all its "
        f"brokers are down. {_NEEDS_PARTITIONS}",
        {"topic": "Topic", "partition": "Partition"},
        [
            Column("Leader", leader, label="node_id"),
            Column("Replicas", replicas),
            Column("In ISR", in_sync),
            Column("Not in ISR", f"{replicas} - {in_sync}", limits=style.WARN_IF_ANY),
            Column("Lag in records", _partition("replica_lag_records")),
            Column("Lag in seconds", _partition("replica_lag_seconds"), "s", _LAG_S),
            Column("Log start offset", _partition("partition_log_start_offset"), "none"),
            Column("High watermark", _partition("partition_high_watermark"), "none"),
            Column("Size", _partition("partition_size_bytes"), "bytes"),
        ],
        sort_by="Not in ISR",
        rank=f"{replicas} - {in_sync}",
    )


def build() -> model.Dashboard:
    by_broker = graph(
        "Size by broker",
        "Disk space of the selected topics on each broker.",
        {"broker {{node_id}}": per_node(metric("topic_size_bytes", TOPIC), "sum")},
        "bytes",
    )
    return layout.board(
        links.TOPICS,
        "Millstream topics",
        "Traffic, size, partitions and consumer groups of the selected topics.",
        [
            Line(_tiles(), height=4),
            Line([summary(TOPIC)]),
            "Traffic",
            Line(_traffic("records", "short")),
            Line(_traffic("bytes", "Bps")),
            "Size",
            Line([size_graph(TOPIC), by_broker]),
            Line(archive.tier_graphs(TOPIC)),
            "Partitions and replication",
            Line([_partitions()], height=10),
            Line(lag_graphs(TOPIC)),
            "Consumer groups",
            Line([groups.by_topic("Groups that read these topics", TOPIC)]),
            Line(groups.lag_graphs(TOPIC)),
        ],
        layout.choice("topic", metric("topic_size_bytes")),
    )
