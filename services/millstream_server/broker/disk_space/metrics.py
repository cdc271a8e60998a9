"""The metrics of a disk that fills."""

from collections.abc import Iterable, Iterator
from math import inf

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_server.broker.disk_space.limit import DiskLimit
from millstream_server.broker.disk_space.monitor import DiskMonitor
from millstream_server.broker.resources.disk import Disk


class DiskMetrics(Collector):
    """Reads the forecast and the limit at scrape time."""

    def __init__(self, disk: Disk, monitor: DiskMonitor, limit: DiskLimit) -> None:
        self._disk = disk
        self._monitor = monitor
        self._limit = limit

    def describe(self) -> Iterable[Metric]:
        """Declare no metrics in advance, since no other collector uses these names."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield all series."""
        full_in_ms = self._monitor.outlook.full_in_ms
        yield GaugeMetricFamily(
            "millstream_disk_time_until_full_seconds",
            "Estimated time until the logs fill the disk. +Inf if that takes more than 30 days.",
            inf if full_in_ms is None else full_in_ms / 1000,
        )
        yield GaugeMetricFamily(
            "millstream_disk_rejected_topics",
            "Topics whose writes are rejected, because they grow fastest on this nearly full disk.",
            len(self._disk.rejected_topic_ids),
        )
        yield GaugeMetricFamily(
            "millstream_disk_limit_bytes",
            "The broker's limit for the total size of its logs. +Inf if it has none.",
            self._limit.size_bytes or inf,
        )
        yield GaugeMetricFamily(
            "millstream_disk_limit_exceeded",
            "1 if the broker cannot keep its disk limit.",
            int(bool(self._limit.obstacle)),
        )
        yield CounterMetricFamily(
            "millstream_disk_limit_deleted_records",
            "Records that were deleted to keep this broker's disk limit.",
            self._limit.deleted_records,
        )
