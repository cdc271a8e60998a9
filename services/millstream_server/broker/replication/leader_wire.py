"""Builds a `ReplicateResponse` from segment bytes without parsing them (docs/design/storage.md)::

ReplicateResponse   entry…
entry               0x12  varint length  header  [0x7a  varint length  frames]
header              serialised ReplicatedPartition without frames
"""

from millstream.shared.varints import encode_varint
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replication.transfers import Transfer
from millstream_server.storage.model.epochs import EpochEnd
from millstream_server.storage.model.evicted import EvictedPart

_ENTRY_TAG = b"\x12"
_FRAMES_TAG = b"\x7a"

Key = tuple[bytes, int]


def progress_entry(
    key: Key,
    transfer: Transfer,
    high_watermark: int,
    log_start_offset: int,
    producers: bytes = b"",
    compaction_horizon: int = 0,
) -> tuple[bytes, ...]:
    """Encode an entry with the high watermark and the log start offset, but without records."""
    return _entry(
        pb.ReplicatedPartition(
            topic_id=key[0],
            partition=key[1],
            leader_epoch=transfer.leader_epoch,
            round=transfer.round,
            high_watermark=high_watermark,
            log_start_offset=log_start_offset,
            previous_offset=transfer.next_offset,
            producers=producers,
            compaction_horizon=compaction_horizon,
        ).SerializeToString()
    )


def push_entry(
    key: Key,
    transfer: Transfer,
    previous_epoch: int | None,
    frames: bytes,
    high_watermark: int,
    log_start_offset: int,
    producers: bytes = b"",
    archived_end_offset: int = 0,
    begins_segment: bool = False,
    compaction_horizon: int = 0,
) -> tuple[bytes, ...]:
    """Encode an entry with the records that start at ``transfer.next_offset``."""
    header = pb.ReplicatedPartition(
        topic_id=key[0],
        partition=key[1],
        leader_epoch=transfer.leader_epoch,
        round=transfer.round,
        high_watermark=high_watermark,
        log_start_offset=log_start_offset,
        previous_offset=transfer.next_offset,
        previous_epoch=previous_epoch,
        archived_end_offset=archived_end_offset,
        producers=producers,
        begins_segment=begins_segment,
        compaction_horizon=compaction_horizon,
    ).SerializeToString()
    size = encode_varint(len(frames))
    length = len(header) + 1 + len(size) + len(frames)
    return (_ENTRY_TAG, encode_varint(length), header, _FRAMES_TAG, size, frames)


def sealed_entry(key: Key, transfer: Transfer, offer: pb.ReplicatedPartition) -> tuple[bytes, ...]:
    """Encode an entry that offers the sealed segment at ``transfer.next_offset``."""
    offer.topic_id, offer.partition = key
    offer.leader_epoch = transfer.leader_epoch
    offer.round = transfer.round
    offer.previous_offset = transfer.next_offset
    return _entry(offer.SerializeToString())


def _notice(
    key: Key, round_number: int, leader_epoch: int, notice: pb.ReplicatedPartition
) -> tuple[bytes, ...]:
    """Encode an entry that responds to the start of a round instead of accepting it."""
    notice.topic_id, notice.partition = key
    notice.leader_epoch = leader_epoch
    notice.round = round_number
    return _entry(notice.SerializeToString())


def divergence_entry(
    key: Key,
    round_number: int,
    leader_epoch: int,
    found: EpochEnd,
    high_watermark: int,
    log_start_offset: int,
) -> tuple[bytes, ...]:
    """Encode an entry that says where the follower's log diverges from the leader's."""
    return _notice(
        key,
        round_number,
        leader_epoch,
        pb.ReplicatedPartition(
            high_watermark=high_watermark,
            log_start_offset=log_start_offset,
            divergence=pb.ReplicaDivergence(epoch=found.epoch, end_offset=found.end_offset),
        ),
    )


def loss_epoch_entry(
    key: Key, round_number: int, leader_epoch: int, loss_epoch: int
) -> tuple[bytes, ...]:
    """Encode an entry that says that the follower's log is older than the leader's loss epoch."""
    return _notice(key, round_number, leader_epoch, pb.ReplicatedPartition(loss_epoch=loss_epoch))


def evicted_entry(
    key: Key, round_number: int, leader_epoch: int, part: EvictedPart, producers: bytes
) -> tuple[bytes, ...]:
    """Encode an entry that lets the follower skip the records that the leader has evicted."""
    epochs = [pb.EvictedEpoch(epoch=epoch, start_offset=start) for epoch, start in part.epochs]
    return _notice(
        key,
        round_number,
        leader_epoch,
        pb.ReplicatedPartition(
            log_start_offset=part.start_offset,
            producers=producers,
            evicted=pb.EvictedRecords(
                end_offset=part.end_offset, epochs=epochs, newest_ms=part.newest_ms
            ),
        ),
    )


def error_entry(
    key: Key, round_number: int, leader_epoch: int, error: ServiceError, log_start_offset: int
) -> tuple[bytes, ...]:
    """Encode an entry with the error that prevents the partition from being replicated."""
    return _notice(
        key,
        round_number,
        leader_epoch,
        pb.ReplicatedPartition(
            log_start_offset=log_start_offset, error=error.reason.number, message=error.message
        ),
    )


def welcome_message(leader_node_epoch: int) -> bytes:
    """Encode the leader's first message on a lane."""
    encoded: bytes = pb.ReplicateResponse(
        welcome=pb.ReplicationWelcome(leader_node_epoch=leader_node_epoch)
    ).SerializeToString()
    return encoded


def _entry(header: bytes) -> tuple[bytes, ...]:
    return (_ENTRY_TAG, encode_varint(len(header)), header)
