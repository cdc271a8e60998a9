"""Commits the manifest pointers of a broker's partitions, in batches."""

import asyncio
from typing import NamedTuple

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.cluster.archive_calls import PointerCommit, commit_pointers


class _PendingCommit(NamedTuple):
    commit: PointerCommit
    #: The rejection, or None once the image has the pointer.
    result: asyncio.Future[ServiceError | None]


class PointerCommitter:
    """Sends one request at a time. The commits that arrive meanwhile form the next."""

    def __init__(self, context: BrokerContext, retry_ms: int) -> None:
        self._context = context
        self._retry_ms = retry_ms
        self._waiting: dict[tuple[bytes, int], _PendingCommit] = {}
        self._has_waiting = asyncio.Event()
        # Why the current request is being retried.
        self.error = ""

    async def commit(self, commit: PointerCommit) -> None:
        """Wait until this node's image has the pointer. Raises ServiceError if it was rejected."""
        result: asyncio.Future[ServiceError | None] = asyncio.get_running_loop().create_future()
        self._enqueue(_PendingCommit(commit, result))
        if error := await result:
            raise error

    def _enqueue(self, pending: _PendingCommit) -> None:
        """Queue a commit, and reject an earlier one of the same partition."""
        key = pending.commit.topic_id, pending.commit.partition
        former = self._waiting.get(key)
        if former is not None and not former.result.done():
            former.result.set_result(ServiceError(Reason.NOT_LEADER, "the leader epoch is over"))
        self._waiting[key] = pending
        self._has_waiting.set()

    async def run(self) -> None:
        """Send the commits until the task is cancelled."""
        while True:
            await self._has_waiting.wait()
            self._has_waiting.clear()
            batch = self._take_waiting()
            try:
                errors = await self._send([pending.commit for pending in batch])
            except BaseException:  # A restarted task must retry these commits.
                for pending in batch + self._take_waiting():
                    self._enqueue(pending)
                raise
            for pending, error in zip(batch, errors, strict=True):
                if not pending.result.done():
                    pending.result.set_result(error)

    def _take_waiting(self) -> list[_PendingCommit]:
        waiting = list(self._waiting.values())
        self._waiting = {}
        return waiting

    async def _send(self, commits: list[PointerCommit]) -> list[ServiceError | None]:
        """Retry until the outcome is known, so that a lost response causes no second upload."""
        context = self._context
        while True:
            try:
                errors = await commit_pointers(context.cluster, context.node_id, commits)
            except ServiceError as error:
                self.error = f"the controller does not record uploads: {error.message}"
                await asyncio.sleep(self._retry_ms / 1000)
            else:
                self.error = ""
                return errors
