"""Keeps plans until their users confirm them, and then begins their erasures."""

import asyncio
from collections.abc import AsyncGenerator

from millstream.v1 import erasure_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as broker_pb
from millstream_server.cluster.erasures.wire import record_count
from millstream_server.erasure.broker.alert_copies import alert_topics, store_note
from millstream_server.erasure.broker.context import ErasureContext
from millstream_server.erasure.broker.follow_ups import AlertFollowUps
from millstream_server.erasure.broker.ledger import ErasureLedger
from millstream_server.erasure.broker.planned_erasure import PlannedErasure
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.workers import Workers

_PLANS_MAX = 16
_SCANS_MAX = 4
_PLAN_S = 1800.0
_PROGRESS_S = 1.0


class PendingPlans:
    """Clients never supply offsets, so an erasure can name only records that existed."""

    def __init__(
        self,
        context: ErasureContext,
        ledger: ErasureLedger,
        follow_ups: AlertFollowUps,
        workers: Workers,
    ) -> None:
        self._context = context
        self._ledger = ledger
        # By principal, user groups and plan id, oldest first.
        self._plans: dict[tuple[str, frozenset[str], bytes], PlannedErasure] = {}
        self._scans = asyncio.Semaphore(_SCANS_MAX)
        self._follow_ups = follow_ups
        self._workers = workers

    async def create(
        self, request: pb.PlanErasureRequest, caller: Caller
    ) -> AsyncGenerator[pb.PlanErasureResponse]:
        """Serve `PlanErasure`."""
        plan = PlannedErasure(self._context, self._workers, request)
        scan = asyncio.create_task(self._scan(plan, caller))
        try:
            while not scan.done():
                yield plan.progress
                await asyncio.wait([scan], timeout=_PROGRESS_S)
            scan.result()
        finally:
            scan.cancel()
        key = caller.principal, caller.groups, plan.summary.plan_id
        self._plans[key] = plan
        self._context.replicas.context.call_later(_PLAN_S, self._plans.pop, key, None)
        if len(self._plans) > _PLANS_MAX:
            del self._plans[next(iter(self._plans))]
        plan.progress.plan.CopyFrom(plan.summary)
        yield plan.progress

    async def _scan(self, plan: PlannedErasure, caller: Caller) -> None:
        async with self._scans:
            await plan.scan(caller.access)

    async def confirm(self, request: pb.EraseRequest, caller: Caller) -> pb.EraseResponse:
        """Serve `Erase`. The caller's permissions were checked for the request's topics."""
        plan = self._plans.get((caller.principal, caller.groups, request.plan_id))
        if plan is None:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                "the plan has expired, or its broker has restarted; run the erasure again",
            )
        if set(request.topics) != set(plan.wanted.topics):
            raise ServiceError(Reason.INVALID_REQUEST, "topics: must be the topics of the plan")
        if request.anywhere != plan.wanted.anywhere:
            raise ServiceError(Reason.INVALID_REQUEST, "anywhere: must be as in the plan's request")
        is_noted = await self._store_note(plan)
        number = await self._ledger.begin(
            request.plan_id,
            plan.topic_ids,
            plan.records,
            record_count(plan.records),
            has_alert_copies=is_noted or plan.summary.alert_count > 0,
        )
        if alert_topics(self._context.image):
            self._follow_ups.begin(number, plan.wanted)
        return pb.EraseResponse(number=number)

    async def _store_note(self, plan: PlannedErasure) -> bool:
        """Enable the follow-up to finish without the query. Return True if that needed a note."""
        note = broker_pb.AlertErasureNote(
            erasure_id=plan.summary.plan_id,
            created_ms=self._context.replicas.context.clock.wall_ms(),
            topics=plan.wanted.topics,
            history=plan.alert_copies.records,
            history_end_offset=plan.alert_copies.history_end_offset,
        )
        request = broker_pb.FindAlertCopiesRequest(
            wanted=plan.wanted, were_found=plan.summary.alert_count > 0, store_note=note
        )
        return await store_note(self._context, request)
