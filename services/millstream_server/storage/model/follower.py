"""Validates the bytes that a follower has received from its leader, before they are staged.

Both checksums are verified (invariant 31). The batches must continue the log without a gap, and
their leader epochs must never decrease. A new epoch must be durable before its first append
(invariant 9), so the batches are returned grouped by epoch::

    for run in take_frames(data, log.end_offset, log.epochs.latest):
        if run.epoch != log.epochs.latest:
            writer.begin_epoch(log, run.epoch, …)      # and wait for it
        writer.submit(log, log.stage_as_follower(run.batches), done)
"""

from msgspec import Struct

from millstream.record import CorruptBatchError, parse_header, verify_batch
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
            if header.base_offset != end_offset:
                raise MalformedAppendError(
                    f"the leader sent offset {header.base_offset}, "
                    f"but this log ends at {end_offset}"
                )
            if header.leader_epoch < epoch:
                raise MalformedAppendError(
                    f"the leader sent epoch {header.leader_epoch} after epoch {epoch}"
                )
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
