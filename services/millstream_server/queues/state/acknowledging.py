"""Applies the outcomes that a member reports."""

from collections.abc import Callable, Mapping

from millstream.record.queue_headers import DELAY_MS_MAX
from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.queues.state.group import ShareGroup
from millstream_server.queues.state.partition import Lock, SharePartition
from millstream_server.queues.state.settings import QueueSettings

_AFTER_PROCESSING = (
    pb.ACKNOWLEDGE_TYPE_ACCEPT,
    pb.ACKNOWLEDGE_TYPE_RELEASE,
    pb.ACKNOWLEDGE_TYPE_REJECT,
)


def acknowledge(
    group: ShareGroup, request: pb.AcknowledgeRequest, topic_ids: Mapping[str, bytes], now: Moment
) -> pb.AcknowledgeResponse:
    """Apply a request, and return its response. Raises ServiceError before any change."""
    settings, member_id = group.settings, request.member_id
    for outcome in request.acknowledgements:
        _check(outcome, settings)
    group.note_request(member_id, now.monotonic_ms)
    response = pb.AcknowledgeResponse(lock_duration_ms=settings.lock_duration_ms)
    for outcome in request.acknowledgements:
        result = response.results.add()
        state = group.partitions.get((topic_ids.get(outcome.topic, b""), outcome.partition))
        if state is None:
            result.lost_offsets.extend(outcome.offsets)
            continue
        held = state.held(
            member_id, outcome.lock_id, None if outcome.all_locked else outcome.offsets
        )
        if len(held) < len(outcome.offsets):
            others = set(outcome.offsets).difference(held)
            finished = state.finished(others)
            result.finished_offsets.extend(sorted(finished))
            result.lost_offsets.extend(sorted(others - finished))
        if outcome.type == pb.ACKNOWLEDGE_TYPE_RELEASE and outcome.worker_lost:
            group.suspect_windows.note_lost(member_id)
        elif state.suspects and outcome.type in _AFTER_PROCESSING:
            group.suspect_windows.note_survived(member_id, len(state.suspects.intersection(held)))
        _apply(state, held, outcome, settings, now)
    if abandoned := set(request.abandoned_lock_ids) - {0}:
        _give_back(group, member_id, lambda lock: lock.lock_id in abandoned)
    if request.leave:
        _give_back(group, member_id, lambda lock: not lock.is_sent)
        for state in group.partitions.values():
            state.release(state.held(member_id, 0), settings, "the worker stopped")
        group.leave(member_id)
    return response


def _check(outcome: pb.Acknowledgement, settings: QueueSettings) -> None:
    if not outcome.type or outcome.type not in pb.AcknowledgeType.values():
        raise ServiceError(Reason.INVALID_REQUEST, "acknowledgements.type is missing or unknown")
    if outcome.delay_ms > DELAY_MS_MAX:
        raise ServiceError(Reason.INVALID_REQUEST, "acknowledgements.delay_ms exceeds ten years")
    if outcome.type == pb.ACKNOWLEDGE_TYPE_RENEW and not settings.renewals_enabled:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            "locks cannot be renewed, because the queue has share.renew.acknowledge.enable=false",
        )


def _apply(
    state: SharePartition,
    offsets: list[int],
    outcome: pb.Acknowledgement,
    settings: QueueSettings,
    now: Moment,
) -> None:
    if outcome.type == pb.ACKNOWLEDGE_TYPE_ACCEPT:
        state.accept(offsets)
    elif outcome.type == pb.ACKNOWLEDGE_TYPE_RENEW:
        state.renew(offsets, settings.lock_duration_ms, now.monotonic_ms)
    elif outcome.type == pb.ACKNOWLEDGE_TYPE_RELEASE and outcome.worker_lost:
        state.release_lost(offsets, settings, outcome.error or "the worker disappeared")
    elif outcome.type == pb.ACKNOWLEDGE_TYPE_RELEASE:
        error = outcome.error or "the worker released the record"
        retried = state.release(offsets, settings, error)
        if outcome.delay_ms:
            state.postpone(retried, outcome.delay_ms, now.timeline, now.monotonic_ms)
    elif outcome.type == pb.ACKNOWLEDGE_TYPE_REJECT:
        state.reject(offsets, outcome.error or "the worker rejected the record")
    else:
        state.give_back(offsets)


def _give_back(group: ShareGroup, member_id: str, is_chosen: Callable[[Lock], bool]) -> None:
    for state in group.partitions.values():
        for lock in list(state.locks()):
            if lock.member_id == member_id and is_chosen(lock):
                state.give_back(list(lock.counts))
