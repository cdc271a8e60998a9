"""Adjusts a command's producer, and looks up metadata through its connections."""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

from millstream._client.schema_methods import LIST_SUBJECTS
from millstream._errors import MillstreamError
from millstream._producer.ignored_failures import ignore_failures
from millstream._producer.sync_producer import Producer
from millstream._producer.topic_limits import record_bytes_max, request_bytes_max, topic_configs
from millstream.v1.schema_service_pb2 import ListSubjectsRequest

__all__ = [
    "buffer_bytes",
    "if_subject_exists",
    "ignore_failures",
    "record_bytes_max",
    "request_bytes_max",
    "topic_configs",
]


def buffer_bytes(producer: Producer) -> int:
    """Return the producer's ``buffer.memory``."""
    return producer._config.buffer_memory


def if_subject_exists(
    producer: Producer, subject: str, callback: Callable[[], object]
) -> Future[None]:
    """Look up a subject in the background, and call ``callback`` if it exists. A listing by prefix
    leaves out the subjects that the user may not see, so it causes no denial."""

    async def look_up() -> None:
        with suppress(MillstreamError):
            request = ListSubjectsRequest(prefix=subject)
            listed = await producer._dispatcher._client.call(LIST_SUBJECTS, request)
            if any(each.name == subject for each in listed.subjects):
                callback()

    return producer._thread.submit(look_up())
