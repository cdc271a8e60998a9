"""Waits until a deletion of records is safe: no replica that could become leader has them."""

import asyncio

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.runtime.system.backoff import Backoff

_LIMIT_MS = 20_000
# The first and the longest interval between checks of the replicas.
_POLL_MS = 2
_POLL_MS_MAX = 100


async def until_deleted(context: BrokerContext, replica: Replica, before: int, epoch: int) -> None:
    """Wait until the followers in the ISR have deleted the records that the leader has deleted.

    A follower that is down soon leaves the ISR, and receives the new log start offset when it
    returns. Raises ServiceError TIMED_OUT or NOT_LEADER.
    """
    state = replica.state
    state.check_epoch(epoch)
    until_ms = context.clock.monotonic_ms() + _LIMIT_MS
    backoff = Backoff(_POLL_MS, _POLL_MS_MAX)
    while left := state.followers.still_have(state.in_sync.maximal - {state.node_id}, before):
        if context.clock.monotonic_ms() >= until_ms:
            raise ServiceError(
                Reason.TIMED_OUT,
                f"records before {before} are deleted on the leader, but still stored on nodes "
                f"{left}; they will reappear if one of these nodes becomes the leader",
                indeterminate=False,
            )
        await asyncio.sleep(backoff.next_s())
        state.check_epoch(epoch)
