"""Finds the records of the alert topics that have values from erased lines."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import cache

from millstream_metadata.image import ALERT_HISTORY_TOPIC
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.alerts.decisions.erased_groups import ErasedGroups
from millstream_server.alerts.decisions.state import Event, RuleState
from millstream_server.alerts.evaluator.context import AlertContext
from millstream_server.alerts.storage.history_lines import event_in
from millstream_server.alerts.storage.records import EVENT, RULE, decode
from millstream_server.erasure.offsets import ErasedOffsets, ErasedRun
from millstream_server.erasure.wire import encode_records
from millstream_server.logs.queries.scope import Scope


async def find_copies(
    context: AlertContext,
    request: pb.FindAlertCopiesRequest,
    forget: Callable[[ErasedGroups], Awaitable[int]],
) -> pb.FindAlertCopiesResponse:
    """Serve `FindAlertCopies`. ``forget`` stores the whole state again without some groups, and
    returns the offset below which all records are obsolete. Raises ServiceError."""

    @cache
    def reads_erased(entries: tuple[str, ...]) -> bool:
        scope = Scope(entries, context.search.log_topics)
        return any(map(scope.includes_name, request.wanted.topics))

    groups = ErasedGroups(request.wanted.query, reads_erased)
    if (topic := context.cluster.image.topic(request.topic)) is None:
        raise ServiceError(Reason.LEADER_NOT_AVAILABLE, f"{request.topic} is not known yet")
    runs: Iterable[ErasedRun] = ()
    if request.topic == ALERT_HISTORY_TOPIC:
        runs = events = await _history_runs(context, groups, request.wanted.since_ms)
        count = len(events)
    else:
        end_offset = await forget(groups) if request.forget else 0
        count = await _count_in_state(context, groups)
        if end_offset and (count or request.were_found):
            # A backup may have records that compaction has removed here, so all of them go.
            runs = (ErasedRun(0, end_offset, epoch) for epoch in context.state_log.epochs())
    return pb.FindAlertCopiesResponse(
        records=encode_records({(topic.topic_id, 0): ErasedOffsets(runs)}),
        count=count,
        similar_fields=sorted(groups.similar_fields),
    )


async def _history_runs(
    context: AlertContext, groups: ErasedGroups, since_ms: int
) -> list[ErasedRun]:
    log, runs = context.history_log, []
    async for records in log.read(log.offsets()):
        for record in records:
            event = event_in(record.value)
            if event.time_ms >= since_ms and (
                groups.has_group(event.topics, event.group)
                or groups.has_example(event.topics, event.message)
            ):
                runs.append(ErasedRun(record.offset, record.offset + 1, record.leader_epoch))
            await asyncio.sleep(0)
    return runs


async def _count_in_state(context: AlertContext, groups: ErasedGroups) -> int:
    """Count the rules and events with erased groups, including those in superseded records."""
    log, keys = context.state_log, set()
    async for records in log.read(log.offsets()):
        for record in records:
            if not record.value or record.key in keys:
                continue
            if record.key.startswith(EVENT):
                event = decode(record.value, Event)
                if groups.has_alert(event.rule, event.alert):
                    keys.add(record.key)
            elif record.key.startswith(RULE) and groups.remove_from(
                decode(record.value, RuleState)
            ):
                keys.add(record.key)
            await asyncio.sleep(0)
    return len(keys)
