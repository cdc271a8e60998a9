"""Connects policies to a broker."""

from collections.abc import Callable, Container
from typing import TYPE_CHECKING

from msgspec.structs import replace

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.state.appends import Append
from millstream_server.catalog.store import CatalogStore
from millstream_server.cluster.health_rules import Finding
from millstream_server.logs.ingestion.whole_lines import WholeLine
from millstream_server.policies.binary_records import binary_findings, rejection_of
from millstream_server.policies.broker.append_queue import AppendQueue
from millstream_server.policies.broker.brokers import BROKER_POLICY_SERVICE, PolicyBrokers
from millstream_server.policies.broker.counts import PolicyCounters
from millstream_server.policies.compacted_topics import unmasked_findings
from millstream_server.policies.definitions import current_rules
from millstream_server.policies.dropped_errors import error_findings
from millstream_server.policies.mask_checks import messages as mask_checks
from millstream_server.policies.mask_checks.preview_lines import PreviewLines
from millstream_server.policies.records import PlainRecord, rewritten_records
from millstream_server.policies.rewriter import Rewriter
from millstream_server.policies.rewriting.messages import (
    WORKER_MODULE,
    PolicyRule,
    RewriteWorkers,
    RuleCount,
    SplitStage,
    TopicRules,
)
from millstream_server.policies.serving.previews import PolicyPreviews
from millstream_server.policies.serving.servicer import POLICY_SERVICE, PolicyServicer
from millstream_server.policies.topics import policies_of
from millstream_server.policies.unconfirmed import unconfirmed_findings
from millstream_server.policies.unmasked_spans import span_mask_findings
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.search.service import Searches

if TYPE_CHECKING:
    from millstream_server.policies.screen import PolicyScreen

_PREVIEW_NICENESS = 10
_PREVIEW_IDLE_S = 60
# A long line travels to the worker as one batch.
_LINE_BYTES_MAX = 15 * 1024 * 1024


class BrokerPolicies:
    """Implements ``AppendRewriting`` and ``LinePolicies``."""

    def __init__(self, workers: RewriteWorkers | None, clock: Clock) -> None:
        """``workers`` replaces the worker processes."""
        self._workers = workers or WorkerPool("policy", WORKER_MODULE, 1, niceness=0)
        # Any reader may preview a slow expression, which must not delay writes.
        self._preview_workers = workers or WorkerPool(
            "policy-preview", WORKER_MODULE, 1, _PREVIEW_NICENESS, idle_s=_PREVIEW_IDLE_S
        )
        self._check_workers = WorkerPool(
            "policy-check", mask_checks.WORKER_MODULE, 1, _PREVIEW_NICENESS, idle_s=_PREVIEW_IDLE_S
        )
        self.counters = PolicyCounters(clock, self._rules_by_name)
        self._rewriter = self._rewriter_with(self._workers)
        self._queue = AppendQueue(self._rewriter, self.counters)
        self._topic_ids: set[bytes] = set()
        self.topic_ids: Container[bytes] = self._topic_ids
        # The rules of the topics that have had an append since their last change.
        self._rules: dict[bytes, TopicRules] = {}
        self._screens: dict[bytes, PolicyScreen | None] = {}

    def attach(
        self, context: BrokerContext, peers: Peers, catalog: CatalogStore, searches: Searches
    ) -> None:
        """Create the servicers."""
        self._cluster = context.cluster
        self._log_topics = context.config.log_topics
        self._otlp_logs_patterns = context.config.otlp_logs_patterns
        self._brokers = PolicyBrokers(context.node_id, context.cluster, peers, self.counters)
        rewriter = self._rewriter_with(self._preview_workers)
        lines = PreviewLines(searches, rewriter, self._check_workers, context.clock)
        self.previews = PolicyPreviews(catalog, searches, lines)
        self._servicer = PolicyServicer(catalog, self._brokers, self.previews)

    def register(self, table: CallTable) -> None:
        """Add the services for policies to a table of calls."""
        table.add(POLICY_SERVICE, self._servicer)
        table.add(BROKER_POLICY_SERVICE, self._brokers)

    def image_changed(self, delta: Delta) -> None:
        """Note the topics that have policies, before any of their partitions can be led here."""
        image = delta.image
        if not (image.catalog.policies or delta.previous.catalog.policies):
            return
        # The first schema pauses the drops that predate schemas.
        may_pause = bool(image.schemas.schemas) != bool(delta.previous.schemas.schemas)
        affects_all = delta.catalog_changed or may_pause
        changed_ids = set(image.topics if affects_all else delta.changed_topic_ids)
        for topic_id in changed_ids.union(topic.topic_id for topic in delta.removed_topics):
            topic = image.topics.get(topic_id)
            self._rules.pop(topic_id, None)
            self._screens.pop(topic_id, None)
            # Paused policies count, so that long lines are marked as checked. Otherwise a leader of
            # 0.7.0 would sample their pieces apart from their traces.
            if topic is not None and policies_of(image, topic, self._log_topics):
                self._topic_ids.add(topic_id)
            else:
                self._topic_ids.discard(topic_id)
        if delta.catalog_changed or delta.removed_topics:
            self.counters.keep_only(image.catalog.policies, image.topic_ids)

    def may_change(self, append: Append) -> bool:
        """False if the topic's screen shows that the append needs no worker."""
        if not self._rules_of(append.topic_id).rules:
            return False
        if append.topic_id not in self._screens:
            # A node without policies starts without these modules.
            from millstream_server.policies.screen import screen_for

            self._screens[append.topic_id] = screen_for(
                self._rules_of(append.topic_id), self._is_registered
            )
        screen = self._screens[append.topic_id]
        return screen is None or not screen.passes(append.batches)

    def rewrite(self, append: Append, done: Callable[[ServiceError | None], None]) -> None:
        """Queue an append for the worker, with the policies that the topic has now."""
        rules = self._rules_of(append.topic_id)
        if append.has_checked_lines:
            rules = replace(rules, split_stage=SplitStage.KEPT)
        self._queue.add(append, rules, done)

    async def apply_to_line(self, topic_id: bytes, line: WholeLine) -> WholeLine | None:
        """Apply policies to a line before it is split or shortened. Raises ServiceError."""
        size_bytes = len(line.value) + sum(
            len(name.encode()) + len(value or b"") for name, value in line.headers
        )
        if size_bytes > _LINE_BYTES_MAX:
            raise ServiceError(
                Reason.RECORD_TOO_LARGE,
                f"a line has {size_bytes} bytes, but the topic's policies can be applied to at "
                f"most {_LINE_BYTES_MAX}",
            )
        rules = replace(self._rules_of(topic_id), split_stage=SplitStage.WHOLE)
        records = [PlainRecord(*line)]
        counts: list[RuleCount] = []
        [stored] = await rewritten_records(self._rewriter, rules, records, counts.extend)
        # The leader counts nothing, because it finds nothing left to change in the pieces.
        self.counters.add(rules, counts)
        if any(count.rejected_count for count in counts):
            raise rejection_of(counts, [0])
        if stored is None:
            return None
        return WholeLine(stored.key, stored.value or b"", stored.headers)

    async def confirm_schemas(self) -> None:
        """Wait until the policies of all brokers know the committed schemas. A later policy
        reaches each broker after them anyway. Raises ServiceError."""
        try:
            if (await self._cluster.read_barrier()).catalog.policies:
                await self._brokers.confirm()
        except ServiceError as error:
            raise ServiceError(
                Reason.UNAVAILABLE,
                "the policies of all brokers need a new schema before it can be used, but a node "
                "has not responded; try again",
                indeterminate=False,
            ) from error

    async def findings(self, may_describe: Callable[[str], bool]) -> list[Finding]:
        """Ask all brokers for the dropped errors and the binary records of the last minutes."""
        if not self._cluster.image.catalog.policies:
            return []
        counts, _ = await self._brokers.counts()  # A silent broker has a finding of its own.
        rejected = binary_findings(counts, may_describe, self._cluster.image)
        return [*error_findings(counts, may_describe), *rejected]

    def definition_findings(
        self, image: Image, may_describe: Callable[[str], bool]
    ) -> list[Finding]:
        """Report the unconfirmed policies, and the masks that omit spans."""
        spans = span_mask_findings(image, self._log_topics, self._otlp_logs_patterns, may_describe)
        unmasked = unmasked_findings(image, self._log_topics, may_describe)
        return [*unmasked, *unconfirmed_findings(image), *spans]

    async def close(self) -> None:
        """Reject the appends that still wait, and stop the workers."""
        await self._queue.close()
        await self._workers.close()
        await self._preview_workers.close()
        await self._check_workers.close()

    def _rewriter_with(self, workers: RewriteWorkers) -> Rewriter:
        return Rewriter(workers, lambda: self._cluster.image.schemas)

    def _is_registered(self, schema_id: int) -> bool:
        return schema_id in self._cluster.image.schemas.schemas

    def _rules_by_name(self, topic_name: str) -> tuple[PolicyRule, ...]:
        topic = self._cluster.image.topic(topic_name)
        return self._rules_of(topic.topic_id).rules if topic else ()

    def _rules_of(self, topic_id: bytes) -> TopicRules:
        if topic_id not in self._topic_ids:
            return TopicRules("", ())
        if topic_id not in self._rules:
            image = self._cluster.image
            self._rules[topic_id] = current_rules(image, image.topics[topic_id], self._log_topics)
        return self._rules[topic_id]
