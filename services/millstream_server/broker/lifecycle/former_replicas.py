"""Checks that the leader has the records of a log whose replica moved away during a restart.

The image alone cannot prove this. Suppose that a partition moved from broker 1 to broker 2, and the
metadata was then restored from an older copy. It names broker 1 as the only replica, whose log is
now empty, and a few elections give it a later leader epoch. To broker 2, this looks like a move.
The broker therefore asks the leader to compare the two logs, as it does for a follower.
"""

import asyncio
from collections.abc import Callable

import structlog

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import ServiceError
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.log_comparison import comparison_of
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.runtime.rpc.forwarding import forward
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_TIMEOUT_S = 10.0
_FIRST_RETRY_MS = 100
_RETRY_MS_MAX = 10_000


class FormerReplicas:
    """Compares logs with their leaders' in its own task, so that a slow leader does not delay the
    reconciler."""

    def __init__(self, context: BrokerContext, peers: Peers) -> None:
        self._context = context
        self._peers = peers
        self._pending: dict[Log, None] = {}
        # The logs that may have records that their leader lacks. They are not compared again.
        self._kept: set[Log] = set()
        self._wake = asyncio.Event()

    def compare(self, log: Log) -> None:
        """Queue a log that the image does not assign to this broker. If its partition has no
        leader, nothing happens, and the caller must queue it again after an election."""
        if log not in self._kept:
            self._pending[log] = None
            self._wake.set()

    def is_kept(self, log: Log) -> bool:
        """Return True if a comparison has shown that a log may be the last copy of some records."""
        return log in self._kept

    async def run(
        self, on_replicated: Callable[[Log], None], on_kept: Callable[[LogKey], None]
    ) -> None:
        """Compare logs until cancelled. ``on_replicated`` receives each log of which the leader has
        every record that retention has not deleted, and ``on_kept`` the keys of the others."""
        backoff = Backoff(_FIRST_RETRY_MS, _RETRY_MS_MAX)
        while True:
            await self._wake.wait()
            self._wake.clear()
            failure = ""
            for log in list(self._pending):
                del self._pending[log]
                try:
                    await self._compare(log, on_replicated)
                    if log in self._kept:
                        on_kept(log.key)
                except ServiceError as error:
                    failure = str(error)
                    self.compare(log)
            if failure:
                _log.info("comparing the log of a former replica failed, retrying", reason=failure)
                await asyncio.sleep(backoff.next_s())
            else:
                backoff.reset()

    async def _compare(self, log: Log, on_replicated: Callable[[Log], None]) -> None:
        image = self._context.cluster.image
        state = image.partition(*log.key)
        if state is None or state.leader_id is None or self._context.node_id in state.replicas:
            return
        if log in self._kept or self._context.directory.logs.get(log.key) is not log:
            return
        if await self._is_replicated(log, state.leader_id):
            on_replicated(log)
            return
        self._kept.add(log)
        _log.warning(
            "log of a former replica is kept because it may be the last copy of some records; "
            "check that no record is missing, and delete its folder while the broker is stopped",
            topic=image.topics[log.key.topic_id].name,
            partition=log.key.partition,
            path=log.path,
        )

    async def _is_replicated(self, log: Log, leader_id: int) -> bool:
        """Raises ServiceError if the leader does not respond."""
        request = comparison_of(log)
        is_empty = log.end_offset == log.start_offset
        if log.failure is not None or not (is_empty or request.HasField("last_epoch")):
            return False
        cluster = self._context.cluster
        stub = self._peers.erasure_stub(cluster.image, leader_id)
        call = forward(stub.CompareLog, request, None, _TIMEOUT_S)
        response = await unless_fenced(call, leader_id, lambda: cluster.image)
        return not response.diverges
