"""Validates the bytes that a follower has received from its leader, before they are staged.

Both checksums are verified (invariant 31). The batches must continue the log without a gap, and
their leader epochs must never decrease. A new epoch must be durable before its first append
(invariant 9), so the batches are returned grouped by epoch::

    for run in take_frames(data, log.end_offset, log.epochs.latest):
        if run.epoch != log.epochs.latest:
            writer.begin_epoch(log, run.epoch, …)      # and wait for it
        writer.submit(log, log.stage_as_follower(run.batches), done)
"""

from collections.abc import Iterable

from msgspec import Struct

from millstream.record import BatchHeader, CorruptBatchError, parse_header, verify_batch
from millstream.record.batch import CODEC_MASK, read_frame
from millstream_metadata.clock.timeline import went_back
from millstream_server.storage.model.appends import IncomingBatch
from millstream_server.storage.model.config import PLACEHOLDER_CODEC
from millstream_server.storage.model.errors import MalformedAppendError


class EpochRun(Struct):
    """Consecutive batches of one leader epoch, between which the clock has not jumped back."""

    epoch: int
    batches: list[IncomingBatch]
    # The offset after the last record.
    end_offset: int = 0
    # True if a segment of the leader begins with the first batch.
    begins_segment: bool = False


def take_frames(data: bytes, end_offset: int, latest_epoch: int | None) -> list[EpochRun]:
    """Validate the leader's bytes and return their batches by epoch. Raises
    MalformedAppendError."""
    runs: list[EpochRun] = []
    epoch = -1 if latest_epoch is None else latest_epoch
    position, size = 0, len(data)
    try:
        while position < size:
            _, start, position = read_frame(data, position, size)
            batch = data[start:position]
            header = parse_header(batch)
            verify_batch(batch, header)
            if header.base_offset != end_offset or header.leader_epoch < epoch:
                raise _discontinuity(header, end_offset, epoch)
            if header.attributes & CODEC_MASK == PLACEHOLDER_CODEC:
                raise MalformedAppendError("the leader sent a placeholder instead of its records")
            # A run becomes one append, which never spans two segments.
            if (
                not runs
                or header.leader_epoch != epoch
                or went_back(
                    runs[-1].batches[-1].header.append_timestamp_ms, header.append_timestamp_ms
                )
            ):
                epoch = header.leader_epoch
                runs.append(EpochRun(epoch, []))
            runs[-1].batches.append(IncomingBatch(batch, header))
            runs[-1].end_offset = end_offset = end_offset + header.last_offset_delta + 1
    except CorruptBatchError as error:
        raise MalformedAppendError(f"the leader sent a corrupt batch: {error}") from None
    return runs


def check_outline(
    headers: Iterable[BatchHeader], offsets: range, latest_epoch: int | None, leader_epoch: int
) -> None:
    """Check that the batches of a leader's sealed segment cover exactly its offsets, and that their
    epochs lead from the log's latest to at most the leader's. Raises MalformedAppendError."""
    end_offset = offsets.start
    epoch = latest_epoch or 0
    for header in headers:
        if header.base_offset != end_offset or header.leader_epoch < epoch:
            raise _discontinuity(header, end_offset, epoch)
        end_offset = header.next_offset
        epoch = header.leader_epoch
    if end_offset != offsets.stop or not offsets:
        raise MalformedAppendError(f"the segment ends at offset {end_offset}, not {offsets.stop}")
    if epoch > leader_epoch:
        raise MalformedAppendError(f"the leader of epoch {leader_epoch} sent epoch {epoch}")


def _discontinuity(header: BatchHeader, end_offset: int, epoch: int) -> MalformedAppendError:
    if header.base_offset != end_offset:
        return MalformedAppendError(
            f"the leader sent offset {header.base_offset}, but this log ends at {end_offset}"
        )
    return MalformedAppendError(f"the leader sent epoch {header.leader_epoch} after epoch {epoch}")
