"""Decides which segments of a log are rewritten next, for sealing.

Segments are sealed while they are small, so that few records are unsealed, and are merged later.
Consecutive sealed segments that fit into one file form a *group*. A group is merged as a whole when
no more segments can join it, so the records of a busy log are merged once.

A quiet log takes days to complete a group. Parts of its last group are merged earlier, but only if
the result is at least three times as large as each source. Both the number of files and the number
of times that a record is rewritten are then logarithmic in the size of the group.
"""

from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import groupby, pairwise
from typing import NamedTuple

from msgspec import Struct

from millstream_server.storage.model.config import LogConfig

_MIB = 1024 * 1024
_GROWTH_MIN = 3
_SOURCES_MIN = 4
# Every file costs a search some time. This many small ones are merged before more are sealed.
_SOURCES_URGENT = 16
# Appends wait while the files of the replaced segments are renamed.
_SOURCES_MAX = 64


class SealPolicy(Struct, frozen=True):
    """The broker's settings for sealing one log."""

    # If False, the existing sealed segments are maintained, but no others are sealed.
    seals: bool = True
    # The size at which a busy log's active segment is rolled. Segments with less than half of this
    # size compress poorly, and are merged early.
    small_bytes: int = 8 * _MIB
    # The limit for the records of segments that are combined into one file.
    file_bytes: int = 256 * _MIB
    # The limit for the disk space of a merged segment. Trimming it needs as much free space.
    disk_bytes: int = 64 * _MIB
    # A log is quiet after this time without appends. It is also the minimum time between two trims.
    quiet_ms: int = 15_000
    # Segments whose columns come from an older version of the line parser are refreshed.
    parser_version: int = 0


class RewriteKind(IntEnum):
    """The reason for a rewrite. Lower values are more urgent."""

    # Removes the records that were deleted or truncated from a sealed segment's files.
    TRIM = 1
    # Turns a sealed segment into a plain one, which compaction can read.
    UNSEAL = 2
    SEAL = 3
    MERGE = 4
    # Derives the search index and the field columns again.
    REFRESH = 5


class SettledSegment(NamedTuple):
    """A rolled segment below the last stable offset and the recovery point."""

    base_offset: int
    is_sealed: bool
    record_bytes: int
    disk_bytes: int
    first_append_ms: int
    last_append_ms: int
    needs_trim: bool = False
    needs_refresh: bool = False
    # True if the clock has jumped back since the previous segment.
    follows_jump_back: bool = False


class SealChoice(NamedTuple):
    """Consecutive segments that are due to be rewritten as one."""

    kind: RewriteKind
    segments: Sequence[SettledSegment]


def choose_rewrite(
    segments: Sequence[SettledSegment], config: LogConfig, policy: SealPolicy, now_ms: int
) -> SealChoice | None:
    """Return the most urgent rewrite, or None if none is due. ``now_ms`` is wall-clock time."""
    return next(_due(segments, config, policy, now_ms), None)


def count_final(
    segments: Sequence[SettledSegment], config: LogConfig, policy: SealPolicy, now_ms: int
) -> int:
    """Return how many of the first segments are sealed, and will not grow by a merge."""
    count = 0
    for first, *others in _groups(segments, config, policy):
        is_followed = count + 1 < len(segments) and segments[count + 1].is_sealed
        is_old = now_ms - first.first_append_ms >= config.segment_ms
        is_complete = is_followed or is_old or _is_large(first, config, policy)
        if others or not (first.is_sealed and is_complete):
            break
        count += 1
    return count


def _is_large(segment: SettledSegment, config: LogConfig, policy: SealPolicy) -> bool:
    return segment.is_sealed and (
        2 * segment.record_bytes > policy.file_bytes
        or 2 * segment.disk_bytes > min(config.segment_bytes, policy.disk_bytes)
    )


def _due(
    segments: Sequence[SettledSegment], config: LogConfig, policy: SealPolicy, now_ms: int
) -> Iterator[SealChoice]:
    sealed = [segment for segment in segments if segment.is_sealed]
    yield from (SealChoice(RewriteKind.TRIM, [segment]) for segment in sealed if segment.needs_trim)
    if config.compacted:
        yield from (SealChoice(RewriteKind.UNSEAL, [segment]) for segment in sealed)
        return
    groups = list(_groups(segments, config, policy))
    yield from (
        SealChoice(RewriteKind.MERGE, sources) for sources in _urgent_merges(groups, policy)
    )
    if policy.seals:
        yield from (
            SealChoice(RewriteKind.SEAL, group) for group in groups if not group[0].is_sealed
        )
    if groups and groups[-1][0].is_sealed:
        for sources in _early_merges(groups[-1], config, policy, now_ms):
            yield SealChoice(RewriteKind.MERGE, sources)
    for segment in reversed(sealed):  # The newest records are searched most.
        if segment.needs_refresh:
            yield SealChoice(RewriteKind.REFRESH, [segment])


def _groups(
    segments: Iterable[SettledSegment], config: LogConfig, policy: SealPolicy
) -> Iterator[list[SettledSegment]]:
    """Divide the segments into groups that fit into one file. Retention deletes whole segments, so
    segment.bytes and segment.ms apply too. A segment that has half of the maximum size stays alone,
    because rewriting it would gain little."""
    group: list[SettledSegment] = []
    record_bytes = disk_bytes = 0
    follows_large = False
    for segment in segments:
        disk_bytes_max = config.segment_bytes
        if segment.is_sealed:
            disk_bytes_max = min(disk_bytes_max, policy.disk_bytes)
        is_large = _is_large(segment, config, policy)
        if group and (
            is_large
            or follows_large
            or segment.follows_jump_back
            or len(group) == _SOURCES_MAX
            or segment.is_sealed != group[0].is_sealed
            or record_bytes + segment.record_bytes > policy.file_bytes
            or disk_bytes + segment.disk_bytes > disk_bytes_max
            or abs(segment.last_append_ms - group[0].first_append_ms) >= config.segment_ms
        ):
            yield group
            group, record_bytes, disk_bytes = [], 0, 0
        group.append(segment)
        record_bytes += segment.record_bytes
        disk_bytes += segment.disk_bytes
        follows_large = is_large
    if group:
        yield group


def _urgent_merges(
    groups: Sequence[Sequence[SettledSegment]], policy: SealPolicy
) -> Iterator[Sequence[SettledSegment]]:
    """Yield the merges that precede sealing. Without them, a log that always has a backlog would
    never be merged."""
    for group, following in pairwise(groups):
        if not group[0].is_sealed or len(group) == 1:
            continue
        if following[0].is_sealed or not policy.seals:  # No more segments can join the group.
            yield group
        else:
            yield from _small_parts(group, policy, _SOURCES_URGENT)


def _early_merges(
    group: Sequence[SettledSegment], config: LogConfig, policy: SealPolicy, now_ms: int
) -> Iterator[Sequence[SettledSegment]]:
    """Yield the parts of the last group that are worth merging now."""
    if len(group) > 1 and now_ms - group[0].first_append_ms >= config.segment_ms:
        yield group
    if now_ms - group[-1].last_append_ms >= policy.quiet_ms:
        yield from _balanced_parts(group)
    yield from _small_parts(group, policy, _SOURCES_MIN)


def _small_parts(
    group: Sequence[SettledSegment], policy: SealPolicy, count_min: int
) -> Iterator[Sequence[SettledSegment]]:
    """Yield the balanced parts of each run of at least ``count_min`` small segments."""
    for is_small, run in groupby(group, lambda part: 2 * part.record_bytes < policy.small_bytes):
        if is_small and len(small := list(run)) >= count_min:
            yield from _balanced_parts(small)


def _balanced_parts(run: Sequence[SettledSegment]) -> Iterator[Sequence[SettledSegment]]:
    """Yield the parts of a run in which no segment dominates, the oldest and longest first."""
    sizes = [segment.record_bytes for segment in run]
    for first in range(len(run)):
        for end in range(len(run), first + _SOURCES_MIN - 1, -1):
            if sum(sizes[first:end]) >= _GROWTH_MIN * max(sizes[first:end]):
                yield run[first:end]
