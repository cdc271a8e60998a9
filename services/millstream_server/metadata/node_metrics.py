"""Metrics that show which of the nodes known to the active controller are up."""

from collections.abc import Callable, Iterable, Iterator

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_metadata.image import Image
from millstream_raft.consensus import ConsensusStatus


class NodeCollector(Collector):
    """One series for each role of each node, on the active controller only, because a node that is
    down cannot report that itself."""

    def __init__(
        self,
        is_active: Callable[[], bool],
        image: Callable[[], Image],
        status: Callable[[], ConsensusStatus],
    ) -> None:
        self._is_active = is_active
        self._image = image
        self._status = status

    def describe(self) -> Iterable[Metric]:
        """Empty, so that registering does not collect before the node runs."""
        return ()

    def collect(self) -> Iterable[Metric]:
        """The current values."""
        up = GaugeMetricFamily(
            "millstream_node_up",
            "1 if the node is up. 0 for a fenced broker or coordinator, and for a metadata "
            "node that does not respond to the controller. Only the active controller "
            "reports it.",
            # Not "role": scrape configurations set a target label of that name.
            labels=["node_id", "node_role"],
        )
        if self._is_active():
            for node_id, role, is_up in self._nodes():
                up.add_metric([str(node_id), role], int(is_up))
        yield up

    def _nodes(self) -> Iterator[tuple[int, str, bool]]:
        status = self._status()
        yield status.node_id, "metadata", True
        for voter in status.voters.values():
            yield voter.node_id, "metadata", voter.is_up
        for node in self._image().nodes.values():
            for role in sorted(node.roles - {"metadata"}):
                yield node.node_id, role, not node.fenced
