"""Determines whether a topic exists if the client's metadata watch has not reported it."""

from typing import Final

from millstream._client.cluster import ClusterCache, TopicInfo
from millstream._errors import MillstreamError, UnknownTopicError
from millstream.v1 import metadata_service_pb2 as metadata


class TopicLookup:
    """The lookup of one topic: first in the watch's metadata, and then by a linearizable read.

    A watch may lag behind, so a topic that it reports as missing may still exist.
    """

    MISSING: Final = "missing"

    def __init__(self, cluster: ClusterCache, name: str) -> None:
        self._cluster = cluster
        self._name = name

    def known(self) -> TopicInfo | None:
        """Return the topic, or None if the watch has not reported it yet."""
        return self._cluster.topics.get(self._name)

    def known_or_missing(self) -> "TopicInfo | str | None":
        """Return the topic, MISSING if the watch reports it as missing, or otherwise None."""
        found = self._cluster.topics.get(self._name)
        if found is None and self._name in self._cluster.missing:
            return self.MISSING
        return found

    def describe_request(self, *, create: bool) -> metadata.DescribeTopicsRequest:
        """Return a call that succeeds only if the topic exists, or if ``create`` creates it."""
        return metadata.DescribeTopicsRequest(
            names=[self._name],
            consistency=metadata.ReadConsistency(linearizable=True),
            create_missing=create,
        )


def unknown_topic(name: str) -> MillstreamError:
    """The error for a topic that does not exist."""
    return UnknownTopicError(f"no topic is named {name!r}; create it first")
