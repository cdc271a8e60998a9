"""Makes a broker the evaluator while it leads ``__alert_state``, and lets it reach the evaluator.

A cluster that has never had a rule starts no task here, and imports none of the evaluator's code.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING

import structlog
from prometheus_client.core import Metric
from prometheus_client.registry import Collector

from millstream.v1 import alert_service_pb2 as alert_pb
from millstream_metadata.catalog import StoredDestination
from millstream_metadata.delta import Delta
from millstream_metadata.image import ALERT_HISTORY_TOPIC, ALERT_STATE_TOPIC
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import alert_evaluator_service_pb2 as pb
from millstream_protocol.v1 import broker_erasure_service_pb2 as erasure_pb
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord
from millstream_server.alerts.evaluator.context import AlertContext
from millstream_server.alerts.evaluator.metrics import (
    broker_metrics,
    delivery_metrics,
    rule_metrics,
)
from millstream_server.alerts.evaluator.overview import AlertOverview
from millstream_server.alerts.kinds import selection_of, watches_lines
from millstream_server.alerts.owners import expiry_warning
from millstream_server.cluster.health_rules import Finding
from millstream_server.runtime.rpc.access import CLUSTER, GROUP, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.forwarding import forward
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows

if TYPE_CHECKING:
    from millstream_server.alerts.decisions.erased_groups import ErasedGroups
    from millstream_server.alerts.evaluator.history import AlertHistory
    from millstream_server.alerts.evaluator.term import EvaluatorTerm

_log = structlog.get_logger()
# A caller waits this long for a new evaluator to load its state.
_PATIENCE_S = 2.0
_POLL_S = 0.1
_RESTART_S = 5.0
_COMMIT_S = 20.0
_BACKTESTS_MAX = 4


class AlertEvaluator(Collector):
    """One per broker, on the event loop."""

    def __init__(self, context: AlertContext) -> None:
        self._context = context
        self._started_ms = context.clock.monotonic_ms()
        self._epoch: int | None = None
        self._term: EvaluatorTerm | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._backtests = asyncio.Semaphore(_BACKTESTS_MAX)
        self._erased: ErasedGroups | None = None
        self._forgetting = asyncio.Lock()

    def image_changed(self, delta: Delta) -> None:
        """Begin or end a term if the leadership has changed. A jump of the clock begins a term
        too, because the times and the senders' lags in its memory no longer apply."""
        epoch = self._context.own_epoch()
        has_jumped = delta.previous.clock.jumps != delta.image.clock.jumps
        if epoch != self._epoch or has_jumped:
            self._epoch = epoch
            self._restart()
        elif self._term is not None and delta.catalog_changed:
            self._term.rules_changed()

    async def close(self) -> None:
        """End the term, after the subscription to the image has ended."""
        self._epoch = None
        self._resign()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _restart(self) -> None:
        self._resign()
        epoch = self._epoch
        if epoch is not None:
            task = asyncio.create_task(self._lead(epoch), name="alert-term", context=Context())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def _resign(self) -> None:
        self._term = None
        for task in self._tasks:
            if not task.cancelling():
                task.cancel()

    async def _lead(self, epoch: int) -> None:
        from millstream_server.alerts.evaluator.term import EvaluatorTerm

        while True:
            self._term = term = EvaluatorTerm(self._context, epoch, self._started_ms, self._erased)
            try:
                await term.run()
            except Exception:  # noqa: BLE001 - alerting must outlive a bug
                _log.exception("the alert evaluator failed, and restarts from its stored state")
            if self._term is not term:
                return
            self._term = None
            await asyncio.sleep(_RESTART_S)

    # The public API

    async def overview(self) -> AlertOverview:
        """Return the state of alerting, or the reason why it is unknown."""
        image = self._context.cluster.image
        rules = image.catalog.rules
        now_ms = self._context.clock.wall_ms()
        expiring = sorted(
            name for name in rules if expiry_warning(rules[name].owner, image.security, now_ms)
        )
        problem = ""
        if rules:
            problem = f"the leader of {ALERT_STATE_TOPIC} did not respond in time"
            with suppress(TimeoutError):
                async with asyncio.timeout(_PATIENCE_S):
                    while True:
                        try:
                            return AlertOverview(
                                rules, await self._ask_evaluator(), expiring=expiring
                            )
                        except ServiceError as error:
                            problem = error.message
                        await asyncio.sleep(_POLL_S)
        return AlertOverview(rules, pb.GetEvaluationResponse(), problem, expiring)

    async def findings(self, *, may_name_rules: bool, is_secured: bool) -> list[Finding]:
        """Return the problems of alerting, for the health check."""
        overview = await self.overview()
        return list(overview.findings(may_name_rules=may_name_rules, is_secured=is_secured))

    async def statuses(self) -> dict[str, alert_pb.AlertStatus]:
        """Return the status of each rule of the image, by its name."""
        return (await self.overview()).statuses()

    async def backtest(
        self, rule: alert_pb.AlertRule, since_ms: int, until_ms: int, caller: Caller
    ) -> alert_pb.TestAlertRuleResponse:
        """Return when a valid rule would have fired. Raises ServiceError."""
        from millstream_server.alerts.evaluator.backtest import backtest

        period = range(since_ms, until_ms, self._context.config.interval_ms)
        wrong_clock_ms = (await self.overview()).report.wrong_clock_ms
        async with self._backtests:
            return await backtest(self._context.search, rule, period, caller, wrong_clock_ms)

    async def likely_mistakes(self, rule: alert_pb.AlertRule, caller: Caller) -> list[str]:
        """Return warnings about a valid rule, such as a misspelt field. Raises ServiceError."""
        if not watches_lines(rule):
            return await self._unknown_groups(rule, caller) if rule.group_ids else []
        from millstream_server.alerts.evaluator.backtest import likely_mistakes

        context = self._context
        async with self._backtests:
            return await likely_mistakes(context.search, rule, context.clock.wall_ms(), caller)

    async def _unknown_groups(self, rule: alert_pb.AlertRule, caller: Caller) -> list[str]:
        from millstream_server.alerts.decisions.observed.unknown_groups import (
            unknown_group_warnings,
        )

        monitor = self._context.monitor()
        lag, queues = await asyncio.gather(monitor.lag_for_rules(), monitor.queues_for_rules())
        may_describe = partial(caller.access.permits, GROUP)
        return unknown_group_warnings(selection_of(rule), lag, queues, may_describe)

    async def history(
        self,
        is_visible: Callable[[alert_pb.AlertEvent], bool],
        since_ms: int,
        limit: int,
        caller: Caller,
    ) -> list[alert_pb.AlertEvent]:
        """Return events, newest first, with the patterns whose lines the caller can read. Raises
        ServiceError."""
        topic = self._context.cluster.image.topic(ALERT_HISTORY_TOPIC)
        if topic is None or not topic.internal:
            return []
        from millstream_server.alerts.evaluator.pattern_names import name_patterns

        events = await self._history().newest(is_visible, since_ms, limit)
        await name_patterns(self._context.search, events, caller)
        return events

    async def forget_groups(self, record: AlertRuleRecord, group: Mapping[str, str]) -> int:
        """Make a rule forget the groups that have these values, and return their number.
        Raises ServiceError."""
        context = self._context
        request = pb.ForgetGroupsRequest(
            rule_id=record.rule_id, updated_ms=record.updated_ms, group=group
        )
        try:
            leader_id = context.leader_of(ALERT_STATE_TOPIC)
            if leader_id == context.identity.node_id:
                return (await self._own_term().forget_groups(request)).forgotten_total
            method = context.stub(context.cluster.image, leader_id).ForgetGroups
            response = await forward(method, request, None, _COMMIT_S)
        except ServiceError as error:
            if error.reason not in (Reason.NOT_LEADER, Reason.UNKNOWN_TOPIC):
                raise
            # The client has named no partition, so it only needs to retry.
            raise ServiceError(Reason.UNAVAILABLE, error.message, indeterminate=False) from None
        return response.forgotten_total

    async def send_test(self, destination: StoredDestination) -> str:
        """Send a test notification. Return why that failed, or an empty string."""
        from millstream_server.alerts.delivery.sender import NotificationSender
        from millstream_server.alerts.evaluator.notifications import destination_of

        context = self._context
        return await NotificationSender(context.config.ca_file).send_test(
            destination_of(destination), context.identity.cluster_id, context.clock.wall_ms()
        )

    async def _ask_evaluator(self) -> pb.GetEvaluationResponse:
        context = self._context
        leader_id = context.leader_of(ALERT_STATE_TOPIC)
        if leader_id == context.identity.node_id:
            return self._own_term().describe()
        method = context.stub(context.cluster.image, leader_id).GetEvaluation
        return await forward(method, pb.GetEvaluationRequest(), None, _PATIENCE_S)

    def _own_term(self) -> "EvaluatorTerm":
        if self._term is None:
            state = "is not the evaluator" if self._epoch is None else "is starting its evaluator"
            raise ServiceError(
                Reason.NOT_LEADER, f"broker {self._context.identity.node_id} {state}"
            )
        return self._term

    def _history(self) -> "AlertHistory":
        from millstream_server.alerts.evaluator.history import AlertHistory

        return AlertHistory(self._context)

    # The calls of other brokers

    async def get_evaluation(
        self, request: pb.GetEvaluationRequest, caller: Caller
    ) -> pb.GetEvaluationResponse:
        """Return the state of all rules."""
        return self._own_term().describe()

    async def forget_groups_here(
        self, request: pb.ForgetGroupsRequest, caller: Caller
    ) -> pb.ForgetGroupsResponse:
        """Make a rule forget groups."""
        return await self._own_term().forget_groups(request)

    async def append_history(
        self, request: pb.AppendHistoryRequest, caller: Caller
    ) -> pb.AppendHistoryResponse:
        """Append the evaluator's events."""
        return await self._history().append_here(request)

    async def read_history(
        self, request: pb.ReadHistoryRequest, caller: Caller
    ) -> pb.ReadHistoryResponse:
        """Return one page of events."""
        return await self._history().read_here(request)

    async def find_copies(
        self, request: erasure_pb.FindAlertCopiesRequest
    ) -> erasure_pb.FindAlertCopiesResponse:
        """Find the values of erased lines in an alert topic. Raises ServiceError."""
        from millstream_server.alerts.evaluator.copies import find_copies

        return await find_copies(self._context, request, self._forget)

    async def erasure_note(self, erasure_id: bytes) -> erasure_pb.AlertErasureNote | None:
        """Return the note of an erasure, if it has one. Raises ServiceError."""
        from millstream_server.alerts.evaluator.copies import read_note

        self._own_term().describe()  # Only a loaded term knows that all notes are committed.
        return await read_note(self._context, erasure_id)

    async def _forget(self, groups: "ErasedGroups") -> int:
        """Begin a new term, which also drops the windows and sample lines in memory."""
        async with self._forgetting:
            self._erased = groups
            self._restart()
            try:
                while True:
                    await asyncio.sleep(_POLL_S)
                    offset = self._own_term().obsolete_end
                    if offset is not None:
                        return offset
            finally:
                self._erased = None

    # Metrics

    def describe(self) -> Iterable[Metric]:
        """Declare no metrics in advance, since no other collector uses these names."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield all series."""
        catalog = self._context.cluster.image.catalog
        try:
            term = self._own_term()
            statuses = AlertOverview(catalog.rules, term.describe()).statuses()
        except ServiceError:
            yield from broker_metrics(len(catalog.rules), is_evaluating=False)
            yield from (*rule_metrics((), 0), *delivery_metrics((), ()))
            return
        rules = [(catalog.rules[name], status) for name, status in statuses.items()]
        deliveries = term.publisher.dispatcher.statuses()
        yield from broker_metrics(len(rules), is_evaluating=True)
        yield from rule_metrics(rules, self._context.clock.wall_ms())
        yield from delivery_metrics(catalog.destinations, deliveries)


ALERT_EVALUATOR_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["AlertEvaluatorService"],
    MethodRow(
        "GetEvaluation", AlertEvaluator.get_evaluation, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "ForgetGroups", AlertEvaluator.forget_groups_here, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "AppendHistory", AlertEvaluator.append_history, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "ReadHistory", AlertEvaluator.read_history, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
)
