"""The parts of a coordinator that its running queues share."""

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from msgspec import Struct

from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics.default_protection import registered_queues
from millstream_server.queues.coordinator.logs import QueueLogs
from millstream_server.runtime.system.interfaces import Clock


class QueueContext(Struct, frozen=True):
    """The context is valid while one shard is being served."""

    logs: QueueLogs
    clock: Clock
    image: Callable[[], Image]
    #: Returns when all changes so far are stored. Raises ServiceError.
    stored: Callable[[], Awaitable[None]]
    #: Calls a function in the next event loop iteration. If it raises, the state is loaded again.
    soon: Callable[[Callable[[], None]], None]
    #: Like ``soon``, for a background task. Returns the function that cancels the task.
    start: Callable[[Coroutine[Any, Any, None]], Callable[[], object]]
    #: Has the queues registered with their topics soon, and not only after the next sample.
    register: Callable[[], None]

    def note_use(self, group_id: str, topic: TopicState | None) -> None:
        """Have a queue registered with a topic in which it has jobs or dead letters."""
        if topic is not None and group_id not in registered_queues(topic.configs):
            self.register()
