"""Pending appends without records."""

from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.state.appends import Append


def waiting_append(last_offset: int, epoch: int, *, acks_all: bool, deadline_ms: int) -> Append:
    """Return an append of a leader epoch that waits for ``last_offset``."""
    append = Append(
        bytes(16),
        0,
        (),
        acks=pb.ACKS_ALL if acks_all else pb.ACKS_LEADER,
        timeout_ms=0,
        received_at_s=0.0,
        done=lambda *_: None,
    )
    append.last_offset = last_offset
    append.acknowledged_epoch = epoch
    append.deadline_ms = deadline_ms
    return append
