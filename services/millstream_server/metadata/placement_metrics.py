"""Metrics of the active controller about leaders, in-sync replicas and reassignments.

The controller exports them, because no broker could report a partition whose brokers are all down.
"""

from collections.abc import Callable, Iterable

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_metadata.image import EMPTY_IMAGE, Image
from millstream_metadata.partitions.redundancy import BrokerLayout

_GAUGES = (
    (
        "millstream_preferred_leader_imbalance",
        "Partitions not led by their preferred leader; 0 except on the active controller.",
    ),
    (
        "millstream_leaderless_partitions",
        "Partitions without a leader; 0 except on the active controller.",
    ),
    (
        "millstream_under_min_isr_partitions",
        "Partitions whose ISR is smaller than min.insync.replicas, so that writes with acks=all "
        "are rejected; 0 except on the active controller.",
    ),
    (
        "millstream_at_min_isr_partitions",
        "Partitions whose ISR has exactly min.insync.replicas replicas; 0 except on the active "
        "controller.",
    ),
    (
        "millstream_under_replicated_partitions",
        "Partitions with a replica that is not in the ISR; 0 except on the active controller.",
    ),
    (
        "millstream_reassigning_partitions",
        "Partitions being moved to other replicas; 0 except on the active controller.",
    ),
    (
        "millstream_recovering_partitions",
        "Partitions whose new leader has not confirmed its ISR yet, after an unclean "
        "election or an election that compared the replicas' logs; 0 except on the active "
        "controller.",
    ),
    (
        "millstream_low_replication_partitions",
        "Partitions with fewer than three replicas, although the cluster has brokers for more; 0 "
        "except on the active controller.",
    ),
    (
        "millstream_rack_imbalance_partitions",
        "Partitions whose replicas could be spread better over racks; 0 except on the active "
        "controller.",
    ),
)


class PlacementCollector(Collector):
    """Counts once per image, however often it is scraped."""

    def __init__(self, is_active: Callable[[], bool], image: Callable[[], Image]) -> None:
        self._is_active = is_active
        self._image = image
        self._counted: Image = EMPTY_IMAGE
        self._counts = (0,) * len(_GAUGES)

    def describe(self) -> Iterable[Metric]:
        """Empty, so that registering does not collect before the node runs."""
        return ()

    def collect(self) -> Iterable[Metric]:
        """The current values."""
        image = self._image() if self._is_active() else EMPTY_IMAGE
        if image is not self._counted:
            self._counted, self._counts = image, _counts(image)
        for (name, text), value in zip(_GAUGES, self._counts, strict=True):
            yield GaugeMetricFamily(name, text, value=value)


def _counts(image: Image) -> tuple[int, ...]:
    unbalanced = leaderless = under_min = at_min = lagging = moving = recovering = low = crowded = 0
    layout = BrokerLayout(
        {node_id: node.rack for node_id, node in image.nodes.items()},
        [node_id for node_id, node in image.nodes.items() if node.takes_replicas],
    )
    for topic in image.topics.values():
        for partition in topic.partitions:
            leaderless += partition.leader_id is None
            unbalanced += partition.leader_id not in (None, partition.preferred_leader_id)
            under_min += len(partition.isr) < partition.min_isr
            at_min += len(partition.isr) == partition.min_isr
            lagging += partition.under_replicated
            moving += partition.reassignment is not None
            recovering += partition.recovering
            low += len(partition.target) < layout.factor
            crowded += layout.is_crowded(partition.target)
    return unbalanced, leaderless, under_min, at_min, lagging, moving, recovering, low, crowded
