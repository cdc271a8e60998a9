"""Metrics of the metadata version, and of the nodes that hold it back."""

from collections.abc import Callable, Iterable, Sequence

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_metadata.decisions.version import VersionLimit
from millstream_metadata.image import Image


class VersionCollector(Collector):
    """Reads the metadata version and its limits at scrape time."""

    def __init__(
        self, image: Callable[[], Image], limits: Callable[[], Sequence[VersionLimit]]
    ) -> None:
        self._image = image
        self._limits = limits

    def describe(self) -> Iterable[Metric]:
        """Empty, so that registering does not collect before the node runs."""
        return ()

    def collect(self) -> Iterable[Metric]:
        """The current values."""
        yield GaugeMetricFamily(
            "millstream_metadata_version",
            "The cluster's metadata version, which enables new metadata commands and formats.",
            value=self._image().metadata_version,
        )
        limits = GaugeMetricFamily(
            "millstream_metadata_version_limit",
            "Highest metadata version that a node allows. Reported for each node that "
            "prevents a version upgrade, and only by the active controller. The label cause "
            "is 'disconnected', 'software' (an older release) or 'setting' "
            "(metadata.version.max).",
            labels=["node_id", "cause"],
        )
        for limit in self._limits():
            limits.add_metric([str(limit.node_id), limit.cause], limit.version)
        yield limits
