"""Takes single messages from a durable queue, for ``basic_get``."""

import os
from collections.abc import Mapping

from millstream import Job
from millstream._admin.sync_admin import Admin
from millstream.celery._deadlines import Deadline
from millstream.celery._receiver import Receiver
from millstream.celery._settings import BrokerSettings
from millstream.celery._topics import count_tasks

# How long one request waits for a message that the coordinator has still to read.
_WAIT_S = 0.1
# Counted messages may stay unavailable, for example at the limit of locks.
_PATIENCE_S = 3.0


class Poller:
    """A member of the share group that locks a message only when it is asked for one."""

    def __init__(self, settings: BrokerSettings, steps: Mapping[str, int]) -> None:
        """``steps`` has the priority of each of the queue's topics."""
        self._namespace = settings.namespace
        self._pid = os.getpid()
        self.topics = list(steps)
        self._admin = Admin(settings.timed_client)
        self.receiver = Receiver(settings, self.topics, None, lambda: None, steps)

    @property
    def is_inherited(self) -> bool:
        """True in a forked child, which cannot use the clients of its parent."""
        return os.getpid() != self._pid

    def poll(self) -> Job | None:
        """Return the most urgent message, or None if none is available. Raises MillstreamError.

        An empty response does not prove that the queue is empty: the coordinator may be reading
        ahead, or be unreachable. Its count decides.
        """
        self.receiver.confirm()  # A message that was just requeued is then available.
        job = self.receiver.fetch(0)
        patience = Deadline.chosen(_PATIENCE_S)
        while job is None and patience.left() and self._count_available():
            job = self.receiver.fetch(_WAIT_S)
        return job

    def retire(self) -> None:
        """Disconnect once all messages are settled."""
        self.receiver.retire()
        self._admin.close()

    def _count_available(self) -> int:
        return count_tasks(self._admin, self._namespace, self.topics, with_delayed=False)
