"""Gives a queue the dead-letter topic ``TOPIC.failed`` for each topic that has none.

The cluster copies jobs to that topic, so a worker must be allowed to do the same itself. Until such
a worker calls, the failed jobs stay in the queue, which reports the missing permission.
"""

import asyncio
from collections.abc import Iterable

import structlog

from millstream.record.dead_letters import default_dead_letter_topic
from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.queues.coordinator.calls import QueueCalls
from millstream_server.queues.serving.topics import QueueTopics
from millstream_server.runtime.rpc.access import TOPIC, Operation
from millstream_server.runtime.rpc.callers import Caller

_log = structlog.get_logger()
# After a failed creation, so that further attempts do not delay every call of the workers.
_RETRY_S = 5.0


class DefaultDeadLetters:
    """Runs on the queue's coordinator."""

    def __init__(self, plane: MetadataPlane, topics: QueueTopics) -> None:
        self._plane = plane
        self._topics = topics
        # By queue, so that one queue's failures do not keep the others from their topics.
        self._resume_s: dict[str, float] = {}

    async def ensure(
        self, calls: QueueCalls, group_id: str, sources: Iterable[str], caller: Caller
    ) -> None:
        """Set and create the missing dead-letter topics of a worker's topics. Raises ServiceError
        only if this node cannot serve the queue, because jobs can be processed without them."""
        now_s = asyncio.get_running_loop().time
        if now_s() < self._resume_s.get(group_id, 0.0):
            return
        for source in calls.without_dead_letter_topic(group_id, sources):
            name = default_dead_letter_topic(source)
            if not self._is_possible(source, name, caller):
                continue
            request = pb.ConfigureQueueRequest(group_id=group_id, dead_letter_topics={source: name})
            if not calls.has_space_for(request):
                return
            try:
                if self._plane.image.topic(name) is None:
                    await self._topics.create_dead_letters(request, caller)
            except ServiceError as error:
                _log.warning("cannot create a dead-letter topic", topic=name, reason=error.message)
                paused = {one: end_s for one, end_s in self._resume_s.items() if now_s() < end_s}
                self._resume_s = paused | {group_id: now_s() + _RETRY_S}
                return
            calls.add_dead_letter_topics(request)

    def _is_possible(self, source: str, name: str, caller: Caller) -> bool:
        image, permits = self._plane.image, caller.access.permits
        return (
            image.topic(source) is not None
            and self._topics.can_take_dead_letters(source, name)
            and permits(TOPIC, source, Operation.READ)
            and permits(TOPIC, name, Operation.WRITE)
            and (image.topic(name) is not None or permits(TOPIC, name, Operation.CREATE))
        )
