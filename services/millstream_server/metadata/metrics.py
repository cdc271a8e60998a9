"""Metrics of a metadata node. Gauges are read at scrape time."""

from collections.abc import Callable, Iterable, Iterator, Sequence

from prometheus_client import CollectorRegistry, Counter, Histogram
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_metadata.decisions.version import VersionLimit
from millstream_metadata.delta import ELECTION_KINDS
from millstream_metadata.image import Image
from millstream_raft.consensus import ConsensusStatus
from millstream_server.metadata.placement_metrics import PlacementCollector

_GROUP = "metadata"
_COMMIT_BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5)


class MetadataMetrics:
    """The collectors of one metadata node."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._registry = registry
        self.commit_seconds = Histogram(
            "millstream_raft_commit_duration_seconds",
            "Time from proposing a Raft entry to applying it on this node.",
            ["group"],
            buckets=_COMMIT_BUCKETS_S,
            registry=registry,
        ).labels(_GROUP)
        self.leader_changes = Counter(
            "millstream_raft_leader_changes_total",
            "Times that this node gained or lost the leadership of the quorum.",
            ["group"],
            registry=registry,
        ).labels(_GROUP)
        self.nodes_fenced = Counter(
            "millstream_nodes_fenced_total",
            "Brokers and coordinators that this controller fenced, including those that stopped "
            "cleanly.",
            registry=registry,
        )

        self.leader_elections = Counter(
            "millstream_leader_elections_total",
            "Leader elections by this controller, by kind. clean: from the ISR or the ELR. "
            "preferred: to balance leaders. unclean: requested by an operator. recovered: by "
            "comparing the replicas' logs, because no replica in the ISR or the ELR could be "
            "elected.",
            ["kind"],
            registry=registry,
        )
        for kind in ELECTION_KINDS:
            self.leader_elections.labels(kind)
        self.possible_losses = Counter(
            "millstream_possible_losses_total",
            "Elections by this controller in which the new leader may lack acknowledged records.",
            registry=registry,
        )

    def read_from(
        self,
        status: Callable[[], ConsensusStatus],
        is_active: Callable[[], bool],
        snapshot_bytes: Callable[[], int],
        watchers: Callable[[], int],
        refusing_disks: Callable[[], int],
        image: Callable[[], Image],
        version_limits: Callable[[], list[VersionLimit]],
    ) -> None:
        """Register the gauges, which read their values from these functions."""
        self._registry.register(
            _QuorumCollector(status, is_active, snapshot_bytes, watchers, refusing_disks)
        )
        self._registry.register(PlacementCollector(is_active, image))
        self._registry.register(_NodeCollector(is_active, image, status))
        self._registry.register(_VersionCollector(image, version_limits))


class _QuorumCollector(Collector):
    def __init__(
        self,
        status: Callable[[], ConsensusStatus],
        is_active: Callable[[], bool],
        snapshot_bytes: Callable[[], int],
        watchers: Callable[[], int],
        refusing_disks: Callable[[], int],
    ) -> None:
        self._status = status
        self._is_active = is_active
        self._snapshot_bytes = snapshot_bytes
        self._watchers = watchers
        self._refusing_disks = refusing_disks

    def describe(self) -> Iterable[Metric]:
        """Empty, so that registering does not collect before the node runs."""
        return ()

    def collect(self) -> Iterable[Metric]:
        """The current values. A node outside the quorum reports none, because its Raft log would
        look like that of a voter that lags."""
        status = self._status()
        if not status.is_member:
            return
        for name, text, value in (
            ("term", "Raft term.", status.term),
            ("commit_index", "Highest index known to be committed.", status.commit_index),
            ("last_log_index", "Last index of this node's log.", status.last_index),
            ("applied_index", "Last Raft index that this node has applied.", status.applied_index),
            ("snapshot_size_bytes", "Size of the last snapshot.", self._snapshot_bytes()),
        ):
            gauge = GaugeMetricFamily(f"millstream_raft_{name}", text, labels=["group"])
            gauge.add_metric([_GROUP], value)
            yield gauge
        state = GaugeMetricFamily(
            "millstream_raft_state",
            "1 for the state that this node is in.",
            labels=["group", "state"],
        )
        state.add_metric([_GROUP, "leader"], int(status.is_leader))
        follows = not status.is_leader and status.leader_id is not None
        state.add_metric([_GROUP, "follower"], int(follows))
        state.add_metric([_GROUP, "leaderless"], int(not status.is_leader and not follows))
        yield state
        yield GaugeMetricFamily(
            "millstream_active_controller",
            "1 on the active controller, 0 elsewhere.",
            value=int(self._is_active()),
        )
        yield GaugeMetricFamily(
            "millstream_metadata_watchers",
            "Nodes that receive metadata updates from this node.",
            value=self._watchers(),
        )
        yield GaugeMetricFamily(
            "millstream_refusing_disks",
            "Brokers that reported a full or read-only disk to this controller.",
            value=self._refusing_disks(),
        )


class _NodeCollector(Collector):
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


class _VersionCollector(Collector):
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
