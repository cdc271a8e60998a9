"""Keeps plans until their users confirm them, and then begins their erasures."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import suppress
from contextvars import Context

import structlog

from millstream.v1 import erasure_service_pb2 as pb
from millstream_metadata.backups import unreported_brokers
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as broker_pb
from millstream_server.broker.erasing.alert_copies import (
    alert_topics,
    find_alert_copies,
    follow_up_id,
)
from millstream_server.broker.erasing.context import ErasingContext
from millstream_server.broker.erasing.ledger import Ledger
from millstream_server.broker.erasing.planning import Plan
from millstream_server.erasure.wire import record_count
from millstream_server.runtime.rpc.callers import Caller

_log = structlog.get_logger()
_PLANS_MAX = 16
_SCANS_MAX = 4
_PLAN_S = 1800.0
_PROGRESS_S = 1.0
_POLL_S = 0.1
_RETRY_S = 5.0


class Plans:
    """Clients never supply offsets, so an erasure can name only records that existed."""

    def __init__(
        self, context: ErasingContext, ledger: Ledger, follow_ups: dict[int, asyncio.Task[None]]
    ) -> None:
        """``follow_ups`` receives the tasks that erase copies in alerts, by erasure number."""
        self._context = context
        self._ledger = ledger
        # By principal and plan id, oldest first.
        self._plans: dict[tuple[str, bytes], Plan] = {}
        self._scans = asyncio.Semaphore(_SCANS_MAX)
        self._follow_ups = follow_ups

    async def create(
        self, request: pb.PlanErasureRequest, caller: Caller
    ) -> AsyncGenerator[pb.PlanErasureResponse, None]:
        """Serve `PlanErasure`."""
        plan = Plan(self._context, request)
        scan = asyncio.create_task(self._scan(plan, caller))
        try:
            while not scan.done():
                yield plan.progress
                await asyncio.wait([scan], timeout=_PROGRESS_S)
            scan.result()
        finally:
            scan.cancel()
        key = caller.principal, plan.summary.plan_id
        self._plans[key] = plan
        self._context.replicas.context.call_later(_PLAN_S, self._plans.pop, key, None)
        if len(self._plans) > _PLANS_MAX:
            del self._plans[next(iter(self._plans))]
        plan.progress.plan.CopyFrom(plan.summary)
        yield plan.progress

    async def _scan(self, plan: Plan, caller: Caller) -> None:
        async with self._scans:
            await plan.scan(caller.access)

    async def confirm(self, request: pb.EraseRequest, caller: Caller) -> pb.EraseResponse:
        """Serve `Erase`. The caller's permissions were checked for the request's topics."""
        plan = self._plans.get((caller.principal, request.plan_id))
        if plan is None:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                "the plan has expired, or its broker has restarted; run the erasure again",
            )
        if set(request.topics) != set(plan.wanted.topics):
            raise ServiceError(Reason.INVALID_REQUEST, "topics: must be the topics of the plan")
        number = await self._ledger.begin(
            request.plan_id,
            plan.topic_ids,
            plan.records,
            record_count(plan.records),
            has_alert_copies=plan.summary.alert_count > 0,
        )
        if alert_topics(self._context.image) and number not in self._follow_ups:
            task = asyncio.create_task(self._follow_up(plan, number), context=Context())
            self._follow_ups[number] = task
            task.add_done_callback(lambda _: self._follow_ups.pop(number))
        return pb.EraseResponse(number=number)

    async def _follow_up(self, plan: Plan, number: int) -> None:
        """Erase the copies in alerts once the evaluator cannot read the lines again."""
        cluster = self._context.replicas.context.cluster
        while self._may_be_served(number):
            with suppress(ServiceError):
                await cluster.wait_for_version(cluster.image.version + 1)
            await asyncio.sleep(_POLL_S)
        request = broker_pb.FindAlertCopiesRequest(
            wanted=plan.wanted, forget=True, were_found=plan.summary.alert_count > 0
        )
        while True:
            try:
                copies = await find_alert_copies(self._context, request)
                topic_ids = sorted({runs.topic_id for runs in copies.records.runs})
                if topic_ids or request.were_found:  # The status expects the follow-up.
                    erasure_id = follow_up_id(plan.summary.plan_id)
                    await self._ledger.begin(erasure_id, topic_ids, copies.records, copies.count)
                return
            except ServiceError as error:
                _log.warning("cannot erase alert groups yet", erasure=number, reason=error.message)
            await asyncio.sleep(_RETRY_S)

    def _may_be_served(self, number: int) -> bool:
        image = self._context.image
        erasure = image.backups.erasures[number]
        waiting = unreported_brokers(erasure, image.nodes) if erasure.pass_number == 1 else []
        return any(not image.nodes[node_id].fenced for node_id in waiting)
