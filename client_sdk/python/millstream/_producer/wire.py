"""Encodes produce requests by hand, to avoid copying the batches into a message object.

``ProduceRequest`` in ``broker_service.proto`` defines the format; a test compares both encodings.
"""

from functools import lru_cache

from millstream.shared.varints import encode_varint

# ProduceRequest: correlation_id, acks, timeout_ms, partitions.
_CORRELATION_ID, _ACKS, _TIMEOUT_MS, _PARTITIONS = b"\x08", b"\x10", b"\x18", b"\x22"
_TRANSACTIONAL_ID = b"\x2a"
# ProducePartition: topic_id, partition, leader_epoch, batches.
_TOPIC_ID, _PARTITION, _LEADER_EPOCH, _BATCHES = b"\x0a", b"\x10", b"\x18", b"\x7a"

# One batch for one partition: topic id, partition, leader epoch, the batch's head and its payload.
ProduceEntry = tuple[bytes, int, int, bytes, bytes]


def encode_produce_request(
    correlation_id: int,
    acks: int,
    timeout_ms: int,
    entries: list[ProduceEntry],
    transactional_id: str = "",
) -> bytes:
    """The serialised request."""
    out = [_CORRELATION_ID, encode_varint(correlation_id), _settings(acks, timeout_ms)]
    for topic_id, partition, leader_epoch, batch_head, payload in entries:
        batch_bytes = len(batch_head) + len(payload)
        head = _partition_head(topic_id, partition, leader_epoch) + encode_varint(batch_bytes)
        out += (_PARTITIONS, encode_varint(len(head) + batch_bytes), head, batch_head, payload)
    if transactional_id:
        name = transactional_id.encode()
        out += (_TRANSACTIONAL_ID, encode_varint(len(name)), name)
    return b"".join(out)


@lru_cache(maxsize=64)
def _settings(acks: int, timeout_ms: int) -> bytes:
    return _ACKS + encode_varint(acks) + _TIMEOUT_MS + encode_varint(timeout_ms)


@lru_cache(maxsize=4096)
def _partition_head(topic_id: bytes, partition: int, leader_epoch: int) -> bytes:
    """Encode a ``ProducePartition`` up to the length of its batch."""
    return b"".join(
        (
            _TOPIC_ID, encode_varint(len(topic_id)), topic_id,
            _PARTITION, encode_varint(partition),
            _LEADER_EPOCH, encode_varint(leader_epoch),
            _BATCHES,
        )
    )  # fmt: skip
