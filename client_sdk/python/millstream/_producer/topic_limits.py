"""Looks up a topic's settings and its largest record through a producer's connections."""

from collections.abc import Mapping
from contextlib import suppress

from millstream._client.topic_lookup import TopicLookup
from millstream._errors import MillstreamError
from millstream._producer.sync_producer import Producer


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
