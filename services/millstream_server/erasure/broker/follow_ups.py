"""Erases the copies in the alert topics, once the evaluator cannot read the erased lines again.

The broker with the plan does this with the query. If no running broker has the query, the
evaluator's broker does it with the note that was stored when the erasure was confirmed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from functools import partial

import structlog

from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream_metadata.image import ALERT_STATE_TOPIC
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_server.alerts.evaluator.evaluation import AlertEvaluator
from millstream_server.cluster.erasures.follow_ups import (
    awaiting_follow_ups,
    follow_up_id,
    may_be_served,
)
from millstream_server.erasure.broker.alert_copies import find_alert_copies
from millstream_server.erasure.broker.context import ErasureContext
from millstream_server.erasure.broker.ledger import ErasureLedger

_log = structlog.get_logger()
_POLL_S = 0.1
_WATCH_S = 1.0
_RETRY_S = 5.0


class AlertFollowUps:
    """A follow-up has a fixed id, so it begins only once if two brokers attempt it."""

    def __init__(
        self, context: ErasureContext, ledger: ErasureLedger, evaluation: AlertEvaluator
    ) -> None:
        self._context = context
        self._ledger = ledger
        self._evaluation = evaluation
        # By the number of the erasure.
        self._with_query: dict[int, asyncio.Task[None]] = {}
        self._with_note: dict[int, asyncio.Task[None]] = {}
        #: The erasures that have neither a query nor a note.
        self.missed: set[int] = set()

    @property
    def numbers(self) -> list[int]:
        """The erasures whose queries this broker has."""
        return list(self._with_query)

    def begin(self, number: int, wanted: PlanErasureRequest) -> None:
        """Follow up an erasure that this broker has confirmed."""
        if number not in self._with_query:
            _start(self._with_query, number, self._use_query(number, wanted))

    def resume(self) -> None:
        """Watch the erasures that await a follow-up, if this broker is the evaluator."""
        for erasure in awaiting_follow_ups(self._context.image) if self._is_evaluator() else ():
            if erasure.number not in self._with_note and erasure.number not in self.missed:
                _start(self._with_note, erasure.number, self._watch(erasure.number))

    def tasks(self) -> list[asyncio.Task[None]]:
        """Return the running tasks."""
        return [*self._with_query.values(), *self._with_note.values()]

    async def _use_query(self, number: int, wanted: PlanErasureRequest) -> None:
        await self._until_unserved(number)
        erase = partial(self._erase, number, pb.FindAlertCopiesRequest(wanted=wanted))
        while True:
            if await _succeeds(erase, number):
                return
            await asyncio.sleep(_RETRY_S)

    async def _watch(self, number: int) -> None:
        await self._until_unserved(number)
        while self._is_evaluator() and self._is_awaited(number):
            has_succeeded = await _succeeds(partial(self._use_note, number), number)
            await asyncio.sleep(_WATCH_S if has_succeeded else _RETRY_S)

    async def _use_note(self, number: int) -> None:
        """Erase the copies unless a broker has the query."""
        brokers = await self._context.describe_brokers()
        if any(broker and number in broker.follow_ups for broker in brokers.values()):
            return
        note = await self._evaluation.erasure_note(self._erasure(number).erasure_id)
        await self._context.routing.refresh()
        if not self._is_awaited(number):
            return
        if note is None:
            self.missed.add(number)
        else:
            _log.info("erasing alert groups without the query", erasure=number)
            await self._erase(number, pb.FindAlertCopiesRequest(note=note))

    async def _erase(self, number: int, request: pb.FindAlertCopiesRequest) -> None:
        erasure = self._erasure(number)
        request.forget = True
        request.were_found = erasure.has_alert_copies
        copies = await find_alert_copies(self._context, request)
        topic_ids = sorted({runs.topic_id for runs in copies.records.runs})
        if topic_ids or erasure.has_alert_copies:  # The status expects the follow-up.
            erasure_id = follow_up_id(erasure.erasure_id)
            await self._ledger.begin(erasure_id, topic_ids, copies.records, copies.count)

    async def _until_unserved(self, number: int) -> None:
        cluster = self._context.replicas.context.cluster
        while may_be_served(self._erasure(number), self._context.image):
            with suppress(ServiceError):
                await cluster.wait_for_version(cluster.image.version + 1)
            await asyncio.sleep(_POLL_S)

    def _erasure(self, number: int) -> Erasure:
        return self._context.image.backups.erasures[number]

    def _is_awaited(self, number: int) -> bool:
        awaiting = awaiting_follow_ups(self._context.image)
        return number not in self.missed and any(each.number == number for each in awaiting)

    def _is_evaluator(self) -> bool:
        topic = self._context.image.topic(ALERT_STATE_TOPIC)
        return topic is not None and topic.partitions[0].leader_id == self._context.routing.node_id


def _start(
    tasks: dict[int, asyncio.Task[None]], number: int, work: Coroutine[None, None, None]
) -> None:
    tasks[number] = asyncio.create_task(work, name="erasure-follow-up", context=Context())
    tasks[number].add_done_callback(lambda _: tasks.pop(number))


async def _succeeds(step: Callable[[], Awaitable[None]], number: int) -> bool:
    try:
        await step()
    except ServiceError as error:
        _log.warning("cannot erase alert groups yet", erasure=number, reason=error.message)
        return False
    return True
