"""The metrics of the archive."""

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream.v1.monitoring_service_pb2 import ARCHIVE_STATE_BEHIND
from millstream_server.archive.broker.monitoring.progress import ArchiveProgress
from millstream_server.archive.broker.monitoring.reports import lost_objects, upload_state
from millstream_server.archive.broker.monitoring.usage import has_tiered_topics
from millstream_server.broker.features.archive import ArchiveStatus
from millstream_server.broker.replicas.registry import Replicas

if TYPE_CHECKING:
    from millstream_server.archive.broker.reading.reads import ArchivedReads
    from millstream_server.archive.marker.binding import ArchiveBinding
    from millstream_server.archive.store.interface import StoreCounters

# The name, the help text, and a function that combines the led partitions of a topic.
_TOPIC_GAUGES: tuple[tuple[str, str, Callable[[list[ArchiveStatus]], float]], ...] = (
    (
        "size_bytes",
        "Archived bytes of the partitions that this broker leads.",
        lambda led: sum(status.archived_bytes for status in led),
    ),
    (
        "backlog_bytes",
        "Bytes of the led partitions that are not archived yet, including the active segments.",
        lambda led: sum(status.backlog_bytes for status in led),
    ),
    (
        "upload_lag_seconds",
        "Age of the oldest record in the led partitions that is not archived yet.",
        lambda led: max(status.backlog_ms for status in led) / 1000,
    ),
    (
        "behind_partitions",
        "Led partitions whose uploads fail, or have been due for over five minutes.",
        lambda led: sum(upload_state(status)[0] == ARCHIVE_STATE_BEHIND for status in led),
    ),
    (
        "stopped_partitions",
        "Led partitions whose uploads wait for an operator, because the archive contradicts them.",
        lambda led: sum(bool(status.conflict) for status in led),
    ),
)


class ArchiveMetrics(Collector):
    """Reads the state of the uploads, the object store and the cache at scrape time."""

    def __init__(
        self,
        replicas: Replicas,
        progress: ArchiveProgress,
        archive: "ArchiveBinding | None",
        reads: "ArchivedReads | None",
    ) -> None:
        """``archive`` and ``reads`` are None on a broker without an archive."""
        self._replicas = replicas
        self._context = replicas.context
        self._progress = progress
        self._archive = archive
        self._archived_reads = reads

    def describe(self) -> Iterable[Metric]:
        """Declare no metrics in advance, since no other collector uses these names."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield all series. A broker without an archive only reports whether it needs one."""
        archive = self._archive
        image = self._context.cluster.image
        yield GaugeMetricFamily(
            "millstream_archive_unusable",
            "1 if the broker cannot use the archive, or lacks archive.url although topics are "
            "tiered.",
            int(has_tiered_topics(image) if archive is None else archive.problem is not None),
        )
        if archive is not None:
            yield from self._topics()
            yield from self._uploads()
            yield from self._reads()
            yield from _requests(archive.store.counters)

    def _topics(self) -> Iterator[Metric]:
        context = self._context
        labels = () if context.config.metrics_level == "cluster" else ("topic",)
        groups: dict[tuple[str, ...], list[ArchiveStatus]] = {}
        for key, status in self._progress.partitions.items():
            replica = self._replicas.by_key.get(key)
            if replica is not None:
                groups.setdefault((replica.state.topic,) if labels else (), []).append(status)
        for name, text, combine in _TOPIC_GAUGES:
            gauge = GaugeMetricFamily(f"millstream_archive_{name}", text, labels=labels)
            for values, led in groups.items():
                gauge.add_metric(values, combine(led))
            yield gauge

    def _uploads(self) -> Iterator[Metric]:
        progress = self._progress
        yield _counter("uploaded_segments", "Segments uploaded.", progress.uploaded_segments)
        yield _counter("deleted_objects", "Objects deleted.", progress.deleted_objects)
        yield _counter(
            "failures",
            "Failed attempts to update the archive. The broker retries them.",
            progress.failures,
        )

    def _reads(self) -> Iterator[Metric]:
        reads = self._archived_reads
        if reads is None:
            return
        cache = reads.access.cache
        yield GaugeMetricFamily(
            "millstream_archive_unreadable_partitions",
            "Partitions in which a read found a missing or corrupt object.",
            len({lost.key for lost in lost_objects(reads)}),
        )
        yield GaugeMetricFamily(
            "millstream_archive_cache_size_bytes", "Disk space of the cache.", cache.size_bytes
        )
        yield _counter("cache_hit_bytes", "Requested bytes that were cached.", cache.hit_bytes)
        yield _counter(
            "cache_miss_bytes", "Requested bytes that were not cached.", cache.miss_bytes
        )


def _requests(counters: "StoreCounters") -> Iterator[Metric]:
    for name, text, counts in (
        ("requests", "Requests to the object store.", counters.requests),
        ("request_failures", "Requests to the object store that failed.", counters.failures),
    ):
        family = CounterMetricFamily(f"millstream_archive_{name}", text, labels=("operation",))
        for operation, count in tuple(counts.items()):
            family.add_metric((operation,), count)
        yield family
    yield _counter("uploaded_bytes", "Bytes written to the archive.", counters.uploaded_bytes)
    yield _counter("downloaded_bytes", "Bytes read from the archive.", counters.downloaded_bytes)


def _counter(name: str, text: str, count: int) -> Metric:
    return CounterMetricFamily(f"millstream_archive_{name}", text, count)
