"""The history of the metadata to which a broker or coordinator belongs (invariant 69, histories).

If all metadata nodes start with empty folders, they begin a new history, which lacks all topics.
A node stores its history's id at its first registration, and metadata nodes of any other history
then reject it before it can act on their image.
"""

from collections.abc import Awaitable, Callable

from millstream_protocol.errors import Reason, ServiceError
from millstream_raft.directory_errors import describe_other_history
from millstream_raft.fail_stop import exit_process
from millstream_raft.interfaces import FailStop

_HISTORY_KEY = "history_id"


def check_history(node_id: int, history_id: int, voter_id: int, own_id: int | None) -> None:
    """On a metadata node, raise ServiceError unless a node's history is that of this voter."""
    if own_id is None:
        raise ServiceError(Reason.UNAVAILABLE, "the metadata node has not joined its quorum yet")
    if history_id != own_id:
        message = describe_other_history(node_id, history_id, voter_id, own_id)
        raise ServiceError(Reason.CLUSTER_MISMATCH, message, {_HISTORY_KEY: f"{own_id:x}"})


class KnownHistory:
    """The history that this node has stored."""

    def __init__(
        self,
        history_id: int | None = None,
        store: Callable[[int], Awaitable[None]] | None = None,
        fail_stop: FailStop = exit_process,
    ) -> None:
        #: None before the first registration with a controller that names its history.
        self.history_id = history_id
        self._store = store
        self._fail_stop = fail_stop

    async def learn(self, history_id: int) -> None:
        """Store the history of the controller that has accepted this node."""
        if self.history_id is None:
            if self._store is not None:
                await self._store(history_id)
            self.history_id = history_id

    def stop_if_other(self, rejection: ServiceError) -> None:
        """Stop the process if the controller has rejected it for belonging to another history."""
        if _HISTORY_KEY in rejection.metadata:
            self._fail_stop(rejection.message)
