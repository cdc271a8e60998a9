"""Keeps a restore from taking the disk space that appends need."""

from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey


def claim_space(context: BrokerContext, key: LogKey, size_bytes: int) -> None:
    """Count bytes that are about to be written. Raises StorageError if space is short."""
    if not context.disk.allows_growth(key.topic_id, size_bytes):
        raise StorageError(
            f"the disk of broker {context.node_id} is too full for the restored records; free up "
            "disk space, or trim the topic"
        )
    context.disk.note_growth(key.topic_id, size_bytes)
