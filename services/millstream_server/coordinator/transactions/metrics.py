"""Metrics of the transaction coordinator, which are computed from the shards at scrape time."""

from collections import Counter
from collections.abc import Iterable

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_server.coordinator.shards.owned_shards import Shards
from millstream_server.coordinator.transactions.runtime import TransactionRuntime
from millstream_server.coordinator.transactions.shard import EndReason
from millstream_server.runtime.system.interfaces import Clock


class TransactionMetrics(Collector):
    """Reports the transactions in the shards that this node serves."""

    def __init__(
        self,
        shards: Shards[TransactionRuntime],
        outcomes: Counter[EndReason],
        clock: Clock,
    ) -> None:
        self._shards = shards
        self._outcomes = outcomes
        self._clock = clock

    def describe(self) -> Iterable[Metric]:
        """Empty, so that registering does not collect before the node runs."""
        return ()

    def collect(self) -> Iterable[Metric]:
        """The current values."""
        cores = [shard.core for shard in self._shards.serving()]
        active = [transaction for core in cores for transaction in core.active.values()]
        now = self._clock.timeline().as_known()
        open_ms = [
            now.age_ms(transaction.started_ms)
            for transaction in active
            if not transaction.is_ending
        ]
        ending_ms = [
            now.age_ms(transaction.updated_ms) for transaction in active if transaction.is_ending
        ]
        yield GaugeMetricFamily(
            "millstream_transactional_ids",
            "Transactional ids of this coordinator that have not expired.",
            sum(len(core.transactions) - len(core.expired) for core in cores),
        )
        yield GaugeMetricFamily("millstream_transactions_open", "Open transactions.", len(open_ms))
        yield GaugeMetricFamily(
            "millstream_transactions_ending",
            "Decided transactions whose markers are being written.",
            len(ending_ms),
        )
        yield GaugeMetricFamily(
            "millstream_transaction_oldest_open_seconds",
            "Time since the oldest open transaction began, or 0.",
            max([0, *open_ms]) / 1000,
        )
        yield GaugeMetricFamily(
            "millstream_transaction_oldest_ending_seconds",
            "Time since the oldest decision whose markers are not all written, or 0.",
            max([0, *ending_ms]) / 1000,
        )
        total = CounterMetricFamily(
            "millstream_transactions", "Transactions that have ended.", labels=["outcome"]
        )
        for outcome in EndReason:
            total.add_metric([outcome.value], self._outcomes[outcome])
        yield total
