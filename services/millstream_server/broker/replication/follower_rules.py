"""Pure functions that decide whether a follower accepts a push, and where it truncates its log.

They implement invariants 13 to 15 (epoch checks, divergence and truncation), and invariant 64
(missed deletions).
"""

from millstream_server.storage.model.epochs import EpochHistory


class TruncationBelowMarkError(Exception):
    """The leader's log diverges from this log below the high watermark. The follower must not
    truncate committed records (invariant 14, divergence)."""


def continues(
    previous_offset: int, previous_epoch: int | None, end_offset: int, end_epoch: int | None
) -> bool:
    """Return True if a push starts at this log's end offset, and the preceding record has the same
    leader epoch in both logs. ``previous_epoch`` is None if the leader's log starts at that
    offset."""
    if previous_offset != end_offset:
        return False
    return previous_epoch is None or end_epoch is None or previous_epoch == end_epoch


def horizon_to_continue(own: int, leader: int, end_offset: int, *, is_empty: bool) -> int | None:
    """Return the compaction horizon that a log must have before it takes the leader's records.
    Return None if the log is stale: it may have a record whose tombstone or marker the leader has
    removed. ``own`` and ``leader`` are the horizons of the two logs."""
    if leader <= end_offset:
        # The remaining records arrive with all their tombstones, and with the values before them.
        return min(own, end_offset)
    return leader if is_empty or leader <= own else None


def end_epoch(epochs: EpochHistory, start: int, end: int) -> int | None:
    """Return the leader epoch of the last record in a log from ``start`` to ``end``. Return None if
    the log is empty, or if the record is older than all epochs in the history."""
    return epochs.epoch_of(end - 1) if end > start else None


def truncation_target(
    divergent_epoch: int, divergent_end: int, epochs: EpochHistory, start: int, end: int
) -> int:
    """Return the offset at which to truncate a diverging log from ``start`` to ``end``. It is the
    end offset of the divergent epoch on the leader or in this log, whichever is lower (KIP-279)."""
    own = epochs.end_of(divergent_epoch, end)
    # If this log has no such epoch, all its records are from newer epochs that the leader lacks.
    return min(divergent_end, own.end_offset if own is not None else start)


def check_truncation(target: int, high_watermark: int, *, recovering: bool) -> None:
    """Raise TruncationBelowMarkError if the truncation would remove committed records.

    While the partition is recovering from an unclean election, the new leader's log is
    authoritative even if it lacks committed records (invariant 7, unclean restarts).
    """
    if target < high_watermark and not recovering:
        raise TruncationBelowMarkError(
            f"the leader requires a truncation to offset {target}, which is below the high "
            f"watermark {high_watermark}"
        )
