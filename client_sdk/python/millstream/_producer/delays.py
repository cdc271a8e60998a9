"""Delays records for queues, and checks that retention does not delete them before they are due."""

import math

from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.cluster import TopicInfo
from millstream._errors import InvalidRequestError
from millstream._producer.intake import HeadersInput
from millstream._producer.record_input import as_headers
from millstream.record.columns import RecordHeaders
from millstream.record.queue_headers import NOT_BEFORE
from millstream.shared.units.settings import MILLISECONDS
from millstream.v1 import metadata_service_pb2 as metadata


class Delays:
    """The retention of the topics to which a producer has sent delayed records."""

    def __init__(self, client: AsyncClient, timeout_ms: int) -> None:
        self._client = client
        self._timeout_ms = timeout_ms
        # A retention is valid while the topic's metadata is the same object.
        self._retention_ms: dict[str, tuple[TopicInfo, float]] = {}

    def allows(self, topic: str, delay_ms: int) -> bool:
        """True if the delay is known to be short enough. Any thread may call this."""
        checked, retention_ms = self._retention_ms.get(topic, (None, -1))
        return delay_ms <= retention_ms and checked is self._client.cluster.topics.get(topic)

    async def check(self, topic: str, delay_ms: int) -> None:
        """Look up the topic's retention. Raises InvalidRequestError if the delay exceeds it."""
        info = await self._client.topic(topic, timeout_ms=self._timeout_ms, create=True)
        request = metadata.DescribeTopicsRequest(
            names=[topic], consistency=metadata.ReadConsistency(linearizable=True)
        )
        # With max.block.ms=0, no delayed record could ever be sent.
        described = await self._client.call(
            methods.DESCRIBE_TOPICS, request, timeout_ms=self._timeout_ms or None
        )
        retention_ms = described.retention_ms.get(topic, math.inf)
        self._retention_ms[topic] = info, retention_ms
        if delay_ms > retention_ms:
            # A delay that was computed from a due time is slightly less than a round number.
            rounded_ms = math.ceil(delay_ms / 1000) * 1000
            raise InvalidRequestError(
                f"the delay of {MILLISECONDS.spell(rounded_ms)} exceeds the retention of topic "
                f"{topic!r} ({MILLISECONDS.spell(retention_ms)}), so the record would be deleted "
                "before it is due; name its queue in the topic's retention.queues, or raise its "
                "retention.ms"
            )

    def add_header(self, headers: HeadersInput, delay_ms: int) -> RecordHeaders:
        """Return the headers, with the time at which the record is due."""
        due_ms = math.ceil(self._client.clock.wall_s() * 1000) + delay_ms
        others = [pair for pair in as_headers(headers or ()) if pair[0] != NOT_BEFORE]
        return [*others, (NOT_BEFORE, b"%d" % due_ms)]
