"""Committed offsets, compared with a model that is a plain set of offsets."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.errors import ServiceError
from millstream_server.coordinator.groups.state.committed_offsets import (
    LogBounds,
    OffsetCommit,
    OffsetLimits,
    after_commit,
    after_reset,
    is_idle,
)
from millstream_server.coordinator.groups.state.records import CommittedOffset

LIMITS = OffsetLimits(metadata_characters_max=16, ranges_max=4)
WIDE = OffsetLimits(metadata_characters_max=16, ranges_max=100)
TOPIC = b"t" * 16


def commit_of(offset: int, *ranges: tuple[int, int], **fields: object) -> OffsetCommit:
    return OffsetCommit(TOPIC, 0, offset, ranges=ranges, **fields)  # type: ignore[arg-type]


@st.composite
def commits(draw: st.DrawFn) -> OffsetCommit:
    bounds = sorted(draw(st.lists(st.integers(0, 30), min_size=1, max_size=7, unique=True)))
    offset, *rest = bounds
    pairs = tuple(zip(rest[::2], rest[1::2], strict=False))
    return commit_of(offset, *pairs)


def done(committed: CommittedOffset) -> set[int]:
    offsets = set(range(committed.offset))
    for begin, end in committed.ranges:
        offsets |= set(range(begin, end))
    return offsets


def meant(commit: OffsetCommit) -> set[int]:
    return done(CommittedOffset(commit.offset, ranges=commit.ranges))


def test_a_commit_goes_back_where_the_log_was_cut() -> None:
    before = CommittedOffset(1_000, leader_epoch=4, generation=2, ranges=((1_200, 1_300),))

    def committed(offset: int, epoch: int, bounds: LogBounds | None = None) -> CommittedOffset:
        return after_commit(before, commit_of(offset, leader_epoch=epoch), bounds, LIMITS, 0)

    cut = LogBounds(0, 600, leader_epoch=5)
    for epoch in (4, 5):
        after = committed(600, epoch, cut)
        assert (after.offset, after.ranges, after.generation) == (600, (), 2)
    # The client may send the epoch of the broker that looked up the offset.
    whole = (None, LogBounds(0, 600, leader_epoch=4), LogBounds(0, 1_000, leader_epoch=5))
    for bounds in whole:
        with pytest.raises(ServiceError, match="only a reset moves it back"):
            committed(600, 5, bounds)


@given(st.lists(commits(), max_size=8))
def test_commits_add_to_what_is_committed_and_never_remove(
    many: list[OffsetCommit],
) -> None:
    committed: CommittedOffset | None = None
    model: set[int] = set()
    for commit in many:
        if committed is not None and commit.offset < committed.offset and not commit.ranges:
            with pytest.raises(ServiceError, match="INVALID_COMMIT_OFFSET"):
                after_commit(committed, commit, None, WIDE, 5)
            continue
        committed = after_commit(committed, commit, None, WIDE, 5)
        model |= meant(commit)
        assert done(committed) == model
        before = committed.offset
        for begin, end in committed.ranges:
            assert before < begin < end
            before = end


@given(st.lists(commits(), max_size=5), commits())
def test_a_reset_replaces_what_is_committed(many: list[OffsetCommit], last: OffsetCommit) -> None:
    committed: CommittedOffset | None = None
    for commit in many:
        committed = after_reset(committed, commit, None, WIDE, 5)
    after = after_reset(committed, last, None, WIDE, 5)
    assert done(after) == meant(last)
    assert after.generation == len(many) + 1
    with pytest.raises(ServiceError, match="INVALID_COMMIT_OFFSET"):
        after_commit(
            after, commit_of(after.offset - 1), None, WIDE, 5
        ) if after.offset else after_reset(after, commit_of(2**63), None, WIDE, 5)


def test_a_commit_keeps_generation_and_stores_epoch_metadata_and_time() -> None:
    first = after_reset(None, commit_of(10), None, LIMITS, 1)
    second = after_commit(first, commit_of(12, leader_epoch=7, metadata="x"), None, LIMITS, 2)
    assert second == CommittedOffset(12, 7, "x", 2, generation=1)


def test_a_commit_can_be_repeated() -> None:
    once = after_commit(None, commit_of(10), None, LIMITS, 1)
    assert after_commit(once, commit_of(10), None, LIMITS, 2).offset == 10


def test_a_commit_beyond_the_end_is_refused_where_the_end_is_known() -> None:
    bounds = LogBounds(0, 9)
    with pytest.raises(ServiceError, match="beyond the end"):
        after_commit(None, commit_of(10), bounds, LIMITS, 1)
    with pytest.raises(ServiceError, match="beyond the end"):
        after_reset(None, commit_of(3, (5, 10)), bounds, LIMITS, 1)
    assert after_commit(None, commit_of(9), bounds, LIMITS, 1).offset == 9
    assert after_commit(None, commit_of(10), None, LIMITS, 1).offset == 10


def test_ranges_are_clipped_at_the_start_of_the_log_but_a_plain_offset_is_not() -> None:
    bounds = LogBounds(20, 100)
    assert after_commit(None, commit_of(3), bounds, LIMITS, 1).offset == 3
    committed = after_commit(None, commit_of(3, (5, 8), (30, 40)), bounds, LIMITS, 1)
    assert (committed.offset, committed.ranges) == (20, ((30, 40),))


def test_exceeded_limits_are_named() -> None:
    with pytest.raises(ServiceError, match="metadata: 17 characters"):
        after_commit(None, commit_of(1, metadata="x" * 17), None, LIMITS, 1)
    many = [(n, n + 1) for n in range(2, 12, 2)]
    with pytest.raises(ServiceError, match="5 ranges would follow"):
        after_commit(None, commit_of(0, *many), None, LIMITS, 1)
    with pytest.raises(ServiceError, match="overlaps or precedes"):
        after_commit(None, commit_of(5, (3, 8)), None, LIMITS, 1)


def test_expiry_counts_from_the_later_of_commit_and_end_of_use() -> None:
    committed = CommittedOffset(1, commit_timestamp_ms=100)
    assert is_idle(committed, 0, 50, Timeline(150))
    assert not is_idle(committed, 0, 50, Timeline(149))
    assert not is_idle(committed, 120, 50, Timeline(150))
