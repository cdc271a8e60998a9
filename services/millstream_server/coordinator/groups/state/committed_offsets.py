"""Rules for commits, resets and expiry (invariant 27 on commit fencing, and invariant 29 on
committed offsets).

A committed offset stands for a set of processed offsets: [0, offset) and separate ranges after it.
A commit adds to this set and never removes anything. A reset replaces the set and increments its
generation, and so does a *rewind*, which is the commit of a consumer that has moved back on
purpose. Any other commit replaces the set only if the log has lost, or never had, the records that
the committed offset covers.

Kafka's protocol has one request for commits and resets, which overwrites the offset.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.state.records import (
    EARLIEST_OFFSET,
    CommittedOffset,
    PendingOffset,
    PendingRule,
)

Ranges = tuple[tuple[int, int], ...]
_OFFSET_MAX = (1 << 63) - 1
# How long a skip is protected from Kafka's commits: twice the default max.poll.interval.ms.
SKIP_PROTECTION_MS = 600_000


class OffsetCommit(Struct, frozen=True):
    """A request to commit an offset."""

    topic_id: bytes
    partition: int
    offset: int
    leader_epoch: int | None = None
    metadata: str = ""
    # (begin, end) after ``offset``, without overlaps, ascending.
    ranges: Ranges = ()
    # The generation at which the client started reading, or None if the client did not send it.
    generation: int | None = None
    is_rewind: bool = False


@dataclass(frozen=True, slots=True)
class LogBounds:
    """The log start offset and the high watermark of a partition."""

    start_offset: int
    end_offset: int
    # The epoch of the leader that reported these offsets.
    leader_epoch: int = field(default=0, compare=False)


class OffsetLimits(Struct, frozen=True):
    """The limits for one committed offset, taken from ``CoordinatorConfig``."""

    metadata_characters_max: int
    ranges_max: int


def after_commit(
    known: CommittedOffset | None,
    commit: OffsetCommit,
    bounds: LogBounds | None,
    limits: OffsetLimits,
    wall_ms: int,
) -> CommittedOffset:
    """Return the committed offset after a commit. ``bounds`` is None if the log's bounds are
    unknown.

    Raises ServiceError INVALID_COMMIT_OFFSET or INVALID_REQUEST.
    """
    _check(commit, bounds, limits)
    if known is None:
        known = CommittedOffset(0)
    elif is_outdated(known, commit):
        raise _reset_since(known)
    elif _was_truncated(known, commit, bounds):
        known = CommittedOffset(0, generation=known.generation)
    elif commit.offset < known.offset and not commit.ranges:
        raise ServiceError(
            Reason.INVALID_COMMIT_OFFSET,
            f"offset {commit.offset} is before the committed offset {known.offset}; "
            "only a reset moves it back, or a seek of the partition's consumer",
        )
    offset, ranges = union(
        known.offset, known.ranges, commit.offset, commit.ranges, _clip(commit, known, bounds)
    )
    check_range_count(ranges, limits)
    moved = commit.offset >= known.offset
    return CommittedOffset(
        offset,
        commit.leader_epoch if moved else known.leader_epoch,
        commit.metadata,
        wall_ms,
        known.generation,
        ranges,
        known.reset,
    )


def is_outdated(known: CommittedOffset | None, commit: OffsetCommit) -> bool:
    """Return True if the offset has been reset since the generation that a commit names."""
    if known is None or commit.generation is None:
        return False
    return commit.generation < known.generation


def _reset_since(known: CommittedOffset) -> ServiceError:
    return ServiceError(
        Reason.INVALID_COMMIT_OFFSET,
        f"the group was reset to offset {known.offset} after this client started reading; "
        "resume from that offset",
    )


def undoes_skip(known: CommittedOffset | None, commit: OffsetCommit, now: Timeline) -> bool:
    """Return True if a commit by Kafka's rules would return to records that were just passed over.

    Such a commit names no generation. It may come from a former owner that has joined again in the
    background, or from a consumer that is not a member. The protection ends once the group has
    made progress, and after a time, because a Kafka client may also move back on purpose.
    """
    if known is None or known.reset is None or known.offset != known.reset.offset:
        return False
    is_passed_over = (known.reset.former_offset or 0) <= commit.offset < known.offset
    return is_passed_over and now.age_ms(known.commit_timestamp_ms) < SKIP_PROTECTION_MS


def goes_back(known: CommittedOffset | None, commit: OffsetCommit | CommittedOffset) -> bool:
    """Return True if a commit is below an offset that counts as processed."""
    return commit.offset < (0 if known is None else end_of(known))


def after_rewind(
    known: CommittedOffset | None,
    commit: OffsetCommit,
    bounds: LogBounds | None,
    limits: OffsetLimits,
    wall_ms: int,
) -> CommittedOffset:
    """Return the committed offset after the rewind of a client that is not a member.

    No stream orders such a client's calls. The rewind therefore applies only to the generation that
    it names, and always begins the next one. A late duplicate of the rewind, and a late commit
    from before it, then name an outdated generation.

    Raises ServiceError INVALID_COMMIT_OFFSET or INVALID_REQUEST.
    """
    if commit.generation is None:
        raise ServiceError(Reason.INVALID_REQUEST, "generation: must be set for a rewind")
    rewound = replace(
        after_reset(known, commit, bounds, limits, wall_ms), generation=commit.generation + 1
    )
    if known is None or not is_outdated(known, commit):
        return rewound
    is_retry = (known.generation, known.offset) == (rewound.generation, rewound.offset)
    if not is_retry:
        raise _reset_since(known)
    return known


def check_range_count(ranges: Ranges, limits: OffsetLimits) -> None:
    """Raise ServiceError INVALID_REQUEST if a commit would result in too many ranges."""
    if len(ranges) > limits.ranges_max:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"ranges: {len(ranges)} ranges would follow the committed offset, "
            f"at most {limits.ranges_max} are allowed; commit a higher offset",
        )


def _was_truncated(known: CommittedOffset, commit: OffsetCommit, bounds: LogBounds | None) -> bool:
    """Return True if an unclean election has truncated the log below the committed offset, so that
    a newer leader has fewer records. The epoch in ``commit`` proves nothing: for an offset that was
    looked up by time, clients send the epoch of the broker that responded."""
    return (
        known.leader_epoch is not None
        and bounds is not None
        and bounds.leader_epoch > known.leader_epoch
        and commit.offset <= bounds.end_offset < known.offset
    )


def after_commit_beyond_end(
    known: CommittedOffset | None,
    commit: OffsetCommit,
    bounds: LogBounds | None,
    limits: OffsetLimits,
    wall_ms: int,
) -> CommittedOffset:
    """Like ``after_commit``, for a ``known`` offset that was found to be beyond the end of its log.
    Such an offset says nothing about the records of this log, so the commit replaces it."""
    assert known is not None
    start = known if is_outdated(known, commit) else CommittedOffset(0, generation=known.generation)
    return after_commit(start, commit, bounds, limits, wall_ms)


def after_truncation(known: CommittedOffset, bounds: LogBounds, wall_ms: int) -> CommittedOffset:
    """Return the committed offset after the partition's newest leader has reported its end offset.
    Returns ``known`` itself if the log still reaches the committed offset."""
    newer = known.leader_epoch is None or bounds.leader_epoch > known.leader_epoch
    if not newer or bounds.end_offset >= known.offset:
        return known
    return CommittedOffset(
        bounds.end_offset, bounds.leader_epoch, known.metadata, wall_ms, known.generation
    )


def after_reset(
    known: CommittedOffset | None,
    commit: OffsetCommit,
    bounds: LogBounds | None,
    limits: OffsetLimits,
    wall_ms: int,
) -> CommittedOffset:
    """The committed offset after a reset, which may go forward or back.

    Raises ServiceError INVALID_COMMIT_OFFSET or INVALID_REQUEST.
    """
    _check(commit, bounds, limits)
    offset, ranges = union(0, (), commit.offset, commit.ranges, 0)
    if len(ranges) > limits.ranges_max:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"ranges: at most {limits.ranges_max} are allowed"
        )
    generation = 1 if known is None else known.generation + 1
    return CommittedOffset(
        offset, commit.leader_epoch, commit.metadata, wall_ms, generation, ranges
    )


def after_overwrite(
    known: CommittedOffset | None,
    commit: OffsetCommit,
    bounds: LogBounds | None,
    limits: OffsetLimits,
    wall_ms: int,
) -> CommittedOffset | None:
    """Return the committed offset after a commit by Kafka's rules. A commit that moves back counts
    as a reset. Negative offsets are stored too, because clients read them back. Only -1 without
    metadata deletes the offset, since clients read -1 if there is no committed offset.

    Raises ServiceError INVALID_REQUEST for too much metadata.
    """
    _check(commit, bounds, limits)
    return _overwritten(known, commit, wall_ms)


def _overwritten(
    known: CommittedOffset | None, commit: OffsetCommit | CommittedOffset, wall_ms: int
) -> CommittedOffset | None:
    if commit.offset == -1 and not commit.metadata:
        return None
    is_reset = goes_back(known, commit)
    return CommittedOffset(
        commit.offset,
        commit.leader_epoch,
        commit.metadata,
        wall_ms,
        (0 if known is None else known.generation) + is_reset,
        reset=None if known is None or is_reset else known.reset,
    )


def after_transaction(
    known: CommittedOffset | None, pending: PendingOffset, wall_ms: int
) -> CommittedOffset | None:
    """Return the committed offset after the transaction of a pending offset has committed. This
    cannot fail, because the decision is final. Applying an offset twice gives the same result."""
    if pending.rule is PendingRule.OVERWRITE:
        return _overwritten(known, pending.position, wall_ms)
    position = pending.position
    if known is not None and pending.rule is PendingRule.ADVANCE:
        position = combined(known, position)
    former = known or CommittedOffset(0)
    return replace(
        position, commit_timestamp_ms=wall_ms, generation=former.generation, reset=former.reset
    )


def combined(older: CommittedOffset, newer: CommittedOffset) -> CommittedOffset:
    """Return the union of two sets of processed offsets, with the details of the further one."""
    offset, ranges = union(older.offset, older.ranges, newer.offset, newer.ranges, 0)
    return replace(newer if newer.offset >= older.offset else older, offset=offset, ranges=ranges)


def end_of(committed: CommittedOffset) -> int:
    """Return the offset after the highest processed offset."""
    return committed.ranges[-1][1] if committed.ranges else committed.offset


def union(
    offset: int, ranges: Ranges, other_offset: int, other_ranges: Ranges, clip_offset: int
) -> tuple[int, Ranges]:
    """Return the offset and ranges of the union of two sets. All offsets before ``clip_offset``
    count as processed."""
    whole = [(0, max(offset, other_offset, clip_offset)), *ranges, *other_ranges]
    merged = merge(whole)
    return merged[0][1], tuple(merged[1:])


def merge(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Merge ranges that overlap or touch; the result is ascending."""
    merged: list[tuple[int, int]] = []
    for begin, end in sorted(ranges):
        if merged and begin <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
        else:
            merged.append((begin, end))
    return merged


def is_idle(
    committed: CommittedOffset, unused_since_ms: int, retention_ms: int, now: Timeline
) -> bool:
    """Return True if an offset has been unused for the whole retention. The times are wall-clock
    milliseconds, because they must stay valid after a coordinator failover (invariant 36,
    clocks)."""
    return (
        min(now.age_ms(committed.commit_timestamp_ms), now.age_ms(unused_since_ms)) >= retention_ms
    )


def is_below(committed: CommittedOffset, start_offset: int) -> bool:
    """Return True if a log with this start offset has deleted the position of a committed offset.
    A consumer can still resume at the start offset itself, even if the log is empty."""
    return committed.offset != EARLIEST_OFFSET and end_of(committed) < start_offset


def _clip(commit: OffsetCommit, known: CommittedOffset, bounds: LogBounds | None) -> int:
    # Offsets before the start of the log can no longer be processed, so ranges there would never be
    # completed. A plain offset before the start is not changed: its consumer must notice the gap.
    return bounds.start_offset if bounds is not None and (commit.ranges or known.ranges) else 0


def _check(commit: OffsetCommit, bounds: LogBounds | None, limits: OffsetLimits) -> None:
    size = len(commit.metadata)
    if size > limits.metadata_characters_max:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"metadata: {size} characters, at most {limits.metadata_characters_max} are allowed",
        )
    if commit.offset > _OFFSET_MAX:
        raise ServiceError(Reason.INVALID_COMMIT_OFFSET, f"offset {commit.offset} is out of range")
    _check_ranges(commit.offset, commit.ranges)
    last = commit.ranges[-1][1] if commit.ranges else commit.offset
    if bounds is not None and last > bounds.end_offset:
        raise ServiceError(
            Reason.INVALID_COMMIT_OFFSET,
            f"offset {last} is beyond the end of the log, {bounds.end_offset}",
        )


def _check_ranges(offset: int, ranges: Sequence[tuple[int, int]]) -> None:
    before = offset
    for begin, end in ranges:
        if not before <= begin < end <= _OFFSET_MAX:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"ranges: [{begin}, {end}) is empty, or overlaps or precedes the one before",
            )
        before = end
