"""Adjusts a command's producer, and looks up metadata through its connections."""

from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress

from millstream._client.schema_methods import LIST_SUBJECTS
from millstream._client.topic_lookup import TopicLookup
from millstream._errors import MillstreamError
from millstream._producer.ignored_failures import ignore_failures
from millstream._producer.sync_producer import Producer
from millstream.v1.schema_service_pb2 import ListSubjectsRequest

__all__ = [
    "buffer_bytes",
    "if_subject_exists",
    "ignore_failures",
    "request_bytes_max",
    "topic_configs",
]


def buffer_bytes(producer: Producer) -> int:
    """Return the producer's ``buffer.memory``."""
    return producer._config.buffer_memory


def request_bytes_max(producer: Producer) -> int:
    """Return the producer's ``max.request.size``."""
    return producer._config.max_request_size


def topic_configs(producer: Producer, topic: str, timeout_ms: int) -> Mapping[str, str]:
    """Return a topic's settings from the metadata that the first send needs too, without a call of
    its own. The result is empty if the topic is missing or the metadata does not arrive."""
    client = producer._dispatcher._client

    async def look_up() -> Mapping[str, str]:
        lookup = TopicLookup(client.cluster, topic)
        with suppress(MillstreamError):
            client.use_topic(topic)
            await client.wait_until(lookup.known_or_missing, timeout_ms)
        info = lookup.known()
        return {} if info is None else info.configs

    return producer._thread.run(look_up())


def record_bytes_max(producer: Producer, configs: Mapping[str, str]) -> int:
    """Return the size of the largest record for a topic with these settings of its own. The
    producer must have the cluster's metadata."""
    default = producer._dispatcher._client.cluster.default_max_message_bytes
    return min(int(configs.get("max.message.bytes", default)), request_bytes_max(producer))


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
