"""Metrics of the group coordinator.

Gauges are computed from the shards at scrape time, so commits do not have to update any. Dormant
groups have no series.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable

from prometheus_client import CollectorRegistry, Histogram
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_server.coordinator.groups.state.group import GroupState
from millstream_server.coordinator.lag.metrics import partition_metrics
from millstream_server.coordinator.lag.watch import LagWatch
from millstream_server.coordinator.serving.group_shards import GroupShards

_BUCKETS_S = (0.01, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300)


class CoordinatorMetrics:
    """The coordinator's metrics. It is also the ``RebalanceObserver``."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.rebalances: dict[str, int] = defaultdict(int)
        self._durations = Histogram(
            "millstream_consumer_group_rebalance_duration_seconds",
            "Time from the start of a rebalance until the group is stable.",
            ["group"],
            buckets=_BUCKETS_S,
            registry=registry,
        )
        self._registry = registry
        self._collector: _GroupCollector | None = None

    def attach(
        self, shards: GroupShards, watch: LagWatch, count: Callable[[], tuple[int, int]]
    ) -> None:
        """Start to report the groups of these shards. ``count`` returns the numbers of serving and
        loading shards, including those of transactional ids and of queues."""
        self._collector = _GroupCollector(shards, watch, self, count)
        self._registry.register(self._collector)

    def detach(self) -> None:
        """Stop reporting groups."""
        if self._collector is not None:
            self._registry.unregister(self._collector)
            self._collector = None

    def rebalance_started(self, group_id: str) -> None:
        """Count a rebalance of the group."""
        self.rebalances[group_id] += 1

    def rebalance_finished(self, group_id: str, duration_ms: int) -> None:
        """Record the duration of a rebalance."""
        self._durations.labels(group_id).observe(duration_ms / 1000)

    def forget_others(self, group_ids: Iterable[str]) -> None:
        """Drop the metrics of groups that are no longer on this node, to limit the number of
        labels."""
        for group_id in self.rebalances.keys() - set(group_ids):
            del self.rebalances[group_id]
            try:
                self._durations.remove(group_id)
            except KeyError:
                pass


class _GroupCollector(Collector):
    def __init__(
        self,
        shards: GroupShards,
        watch: LagWatch,
        metrics: CoordinatorMetrics,
        count: Callable[[], tuple[int, int]],
    ) -> None:
        self._count = count
        self._shards = shards
        self._watch = watch
        self._metrics = metrics

    def describe(self) -> Iterable[Metric]:
        """Empty, so that registering does not collect before the node runs."""
        return ()

    def collect(self) -> Iterable[Metric]:
        """The current values."""
        prefix = "millstream_consumer_group_"
        members = GaugeMetricFamily(prefix + "members", "Members of a group.", labels=["group"])
        states = GaugeMetricFamily(
            prefix + "state",
            "1 for the current state of a group, and 0 for the other states.",
            labels=["group", "state"],
        )
        rebalances = CounterMetricFamily(
            prefix + "rebalances", "Rebalances since the process started.", labels=["group"]
        )
        for group in self._shards.active_groups():
            members.add_metric([group.group_id], group.member_count)
            state = group.state
            for group_state in GroupState:
                states.add_metric([group.group_id, group_state.value], float(group_state is state))
            count = self._metrics.rebalances.get(group.group_id, 0)
            rebalances.add_metric([group.group_id], count)
        yield from (members, states, rebalances, self._phases())
        yield from partition_metrics(self._watch, self._shards.topics, prefix)

    def _phases(self) -> Metric:
        """Return the number of shards in each state. Groups are unavailable while their shard is
        loading."""
        phases = GaugeMetricFamily(
            "millstream_coordinator_shards",
            "Shards of groups, transactional ids and queues on this node, serving or loading.",
            labels=["state"],
        )
        for state, count in zip(("serving", "loading"), self._count(), strict=True):
            phases.add_metric([state], count)
        return phases
