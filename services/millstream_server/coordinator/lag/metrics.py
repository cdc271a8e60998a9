"""The metrics of each partition that a group reads."""

from collections.abc import Iterable

from prometheus_client.core import GaugeMetricFamily, Metric

from millstream.shared.consumption_status import status_name
from millstream_server.coordinator.groups.state.topics import TopicIndex
from millstream_server.coordinator.lag.watch import LagWatch

_LABELS = ["group", "topic", "partition"]


def partition_metrics(watch: LagWatch, topics: TopicIndex, prefix: str) -> Iterable[Metric]:
    """Return the current values. A value that is not known has no series."""

    def gauge(name: str, description: str, *labels: str) -> GaugeMetricFamily:
        return GaugeMetricFamily(prefix + name, description, labels=[*_LABELS, *labels])

    offsets = gauge("committed_offset", "Offset of the next record to process.")
    records = gauge(
        "lag_records",
        "Records at or after the committed offset. Without a committed offset, the records that "
        "arrived after the group had subscribed.",
    )
    seconds = gauge(
        "lag_seconds", "Lag in seconds: how long the first of these records has been waiting."
    )
    possible = gauge(
        "possible_lag_records",
        "All records of a partition in which the group has no committed offset.",
    )
    deletion = gauge(
        "deletion_in_seconds",
        "Estimated time until retention deletes an unread record, unless the group keeps up.",
    )
    statuses = gauge(
        "status",
        "1, labelled keeping_up, catching_up, falling_behind, stuck, no_consumer or unknown.",
        "status",
    )
    for watched in watch.groups():
        for partition, committed in watched.offsets.items():
            lag = watch.measure(watched, partition)
            labels = [watched.group.group_id, topics.by_id[partition[0]].name, str(partition[1])]
            statuses.add_metric([*labels, status_name(lag.status)], 1)
            for family, value, unit in (
                (offsets, committed.offset if committed else None, 1),
                (records, lag.lag_records, 1),
                (seconds, lag.lag_ms, 1000),
                (possible, lag.possible_lag_records, 1),
                (deletion, lag.deletion_in_ms, 1000),
            ):
                if value is not None:
                    family.add_metric(labels, value / unit)
    return offsets, records, seconds, possible, deletion, statuses
