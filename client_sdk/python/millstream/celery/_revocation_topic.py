"""Stores revocations in the topic ``NAMESPACE-revoked``.

Celery keeps them only in the memory of its workers, for three hours. That suffices if a worker
receives a task at once and holds it until it is due, but here the task waits on the server.

A revocation is a record with a key of ``_revocations`` and an empty value. A countdown may have any
length, so the topic is limited by its size, and not by age.
"""

from collections.abc import Iterable

from kombu.exceptions import DecodeError
from kombu.serialization import loads

from millstream._errors import PermissionDeniedError
from millstream._loggers import get_logger
from millstream._producer.sync_producer import Producer
from millstream.celery._deadlines import Deadline
from millstream.celery._records import Outgoing
from millstream.celery._revocations import keys_of_command
from millstream.celery._topics import Topics

_log = get_logger("millstream.celery")
# A revocation by id takes at most 128 bytes, so the topic keeps at least half a million.
_TOPIC_CONFIGS = {
    "cleanup.policy": "delete",
    "retention.ms": "-1",
    "retention.bytes": str(64 * 1024 * 1024),
    "segment.bytes": str(8 * 1024 * 1024),
}


def ensure_revocation_topic(topics: Topics, deadline: Deadline | None = None) -> str:
    """Return the name of the topic, which is created if necessary."""
    topic = f"{topics.settings.namespace}-revoked"
    topics.ensure(topic, _TOPIC_CONFIGS, deadline)
    return topic


def store_revocations(
    keys: Iterable[bytes], producer: Producer, topics: Topics, deadline: Deadline | None = None
) -> None:
    """Return once the revocations are stored. Raises MillstreamError."""
    topic = ensure_revocation_topic(topics, deadline)
    for receipt in [producer.send(topic, b"", key, partition=0) for key in keys]:
        receipt.result(None if deadline is None else deadline.left())


def store_if_revocation(
    message: Outgoing, producer: Producer, topics: Topics, deadline: Deadline
) -> None:
    """Store the revocations of a remote-control command of this process, because no worker may be
    running. Raises MillstreamError."""
    if "ticket" in message.headers:  # It is a reply.
        return
    try:
        command = loads(
            message.body, message.content_type, message.content_encoding, [message.content_type]
        )
    except DecodeError:  # Only the workers can read it, for example to verify its signature.
        return
    if not isinstance(command, dict):
        return
    if keys := keys_of_command(command.get("method", ""), command.get("arguments") or {}):
        try:
            store_revocations(keys, producer, topics, deadline)
        except PermissionDeniedError as error:
            _log.warning("the revocation lasts only if a worker is running to store it: %s", error)
