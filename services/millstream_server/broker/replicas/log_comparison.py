"""Describes a log to the leader that compares it with its own."""

from millstream_protocol.v1.broker_erasure_service_pb2 import CompareLogRequest
from millstream_server.storage.log.log import Log


def comparison_of(log: Log) -> CompareLogRequest:
    """Return the request that asks whether a log has records that the leader lacks."""
    request = CompareLogRequest(
        topic_id=log.key.topic_id, partition=log.key.partition, end_offset=log.end_offset
    )
    epoch = log.epochs.epoch_of(log.end_offset - 1)
    if epoch is not None and log.end_offset > log.start_offset:
        request.last_epoch = epoch
    return request
