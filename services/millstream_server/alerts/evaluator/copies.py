"""Finds the records of the alert topics that have values from erased lines."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import cache

from millstream_metadata.image import ALERT_HISTORY_TOPIC
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.alerts.decisions.erased_groups import (
    ErasedGroups,
    MatchingGroups,
    UnknownGroups,
)
from millstream_server.alerts.decisions.rule import rule_of
from millstream_server.alerts.decisions.state import RuleState, TransitionEvent
from millstream_server.alerts.evaluator.context import AlertContext
from millstream_server.alerts.storage.erasure_notes import ErasureNotes, note_record
from millstream_server.alerts.storage.history_lines import event_in
from millstream_server.alerts.storage.records import EVENT, RULE, decode
from millstream_server.cluster.erasures.wire import decode_erasure, encode_records
from millstream_server.cluster.topic_scope import Scope
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun


async def find_copies(
    context: AlertContext,
    request: pb.FindAlertCopiesRequest,
    forget: Callable[[ErasedGroups], Awaitable[int]],
) -> pb.FindAlertCopiesResponse:
    """Serve `FindAlertCopies`. ``forget`` stores the whole state again without some groups, and
    returns the offset below which all records are obsolete. Raises ServiceError."""
    topic = context.cluster.image.topic(request.topic)
    if topic is None:
        raise ServiceError(Reason.LEADER_NOT_AVAILABLE, f"{request.topic} is not known yet")
    erased_topics = request.note.topics if request.HasField("note") else request.wanted.topics

    @cache
    def reads_erased(entries: tuple[str, ...]) -> bool:
        scope = Scope(entries, context.search.log_topics)
        return any(map(scope.includes_name, erased_topics))

    groups: ErasedGroups
    if request.HasField("note"):
        groups = UnknownGroups(request.note.kept_groups, reads_erased)
    else:
        groups = MatchingGroups(request.wanted.query, reads_erased)
    response = pb.FindAlertCopiesResponse()
    runs: list[ErasedRun] = []
    if request.topic == ALERT_HISTORY_TOPIC:
        offsets = context.history_log.offsets()
        unscanned = range(max(offsets.start, request.note.history_end_offset), offsets.stop)
        runs = await _history_runs(context, groups, unscanned, request.wanted.since_ms)
        for noted in decode_erasure(0, request.note.history).partitions.values():
            runs += noted.runs
        response.count = sum(run.end - run.start for run in runs)
        response.history_end_offset = offsets.stop
    else:
        end_offset = await forget(groups) if request.forget else 0
        response.count = await _count_in_state(context, groups)
        were_found = response.count > 0 or request.were_found
        if end_offset and were_found:
            # A backup may have records that compaction has removed here, so all of them go.
            runs = [ErasedRun(0, end_offset, epoch) for epoch in context.state_log.epochs()]
        # The evaluator may have sample lines of any rule that reads the topics.
        rules = map(rule_of, context.cluster.image.catalog.rules.values())
        is_concerned = were_found or any(
            rule.reads_lines and reads_erased(rule.topics) for rule in rules
        )
        if request.HasField("store_note") and is_concerned:
            request.store_note.kept_groups[:] = sorted(groups.kept)
            await context.state_log.append([note_record(request.store_note)], None)
            response.is_noted = True
    response.records.CopyFrom(encode_records({(topic.topic_id, 0): ErasedOffsets(runs)}))
    response.similar_fields.extend(sorted(groups.similar_fields))
    return response


async def read_note(context: AlertContext, erasure_id: bytes) -> pb.AlertErasureNote | None:
    """Return the note of an erasure, if it has one. Raises ServiceError."""
    log = context.state_log
    notes = ErasureNotes()
    async for records in log.read(log.offsets()):
        notes.restore((record.key, record.value) for record in records)
    return notes.by_erasure_id.get(erasure_id)


async def _history_runs(
    context: AlertContext, groups: ErasedGroups, offsets: range, since_ms: int
) -> list[ErasedRun]:
    runs: list[ErasedRun] = []
    if not offsets:
        return runs
    async for records in context.history_log.read(offsets):
        for record in records:
            event = event_in(record.value)
            has_values_of_lines = not event.rule_kind
            if (
                has_values_of_lines
                and event.time_ms >= since_ms
                and (
                    groups.has_group(event.topics, event.group)
                    or groups.has_example(event.topics, event.message)
                )
            ):
                runs.append(ErasedRun(record.offset, record.offset + 1, record.leader_epoch))
            await asyncio.sleep(0)
    return runs


async def _count_in_state(context: AlertContext, groups: ErasedGroups) -> int:
    """Count the rules and events with erased groups, including those in superseded records.
    ``groups`` judges every group on the way."""
    log = context.state_log
    keys = set()
    async for records in log.read(log.offsets()):
        for record in records:
            if not record.value:
                continue
            if record.key.startswith(EVENT):
                event = decode(record.value, TransitionEvent)
                if groups.has_alert(event.rule, event.alert):
                    keys.add(record.key)
            elif record.key.startswith(RULE) and groups.remove_from(
                decode(record.value, RuleState)
            ):
                keys.add(record.key)
            await asyncio.sleep(0)
    return len(keys)
