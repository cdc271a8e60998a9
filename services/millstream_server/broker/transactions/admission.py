"""Lets a transactional batch into a log only if a coordinator will end its transaction.

A batch that would open a transaction in the partition waits for a *join*, in which the coordinator
confirms the transaction and returns its number. The transaction may end while that response is in
flight. The batch is therefore appended only if the log has no marker with that number yet
(KAFKA-14402). The producer's later batches wait behind it, and then need no join.
"""

from collections import deque
from collections.abc import Callable
from functools import partial

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.completion import complete, failure_of
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.appends import Append, Join
from millstream_server.broker.transactions.joins import TransactionJoiner
from millstream_server.storage.model.producers import SequenceDecision

# A partition and a producer id.
_Key = tuple[Replica, int]


class Admission:
    """The transactional appends of a broker. Everything runs on the event loop."""

    def __init__(self, joins: TransactionJoiner, append: Callable[[Replica, Append], None]) -> None:
        """``append`` appends validated batches, or raises ServiceError."""
        self._joins = joins
        self._append = append
        # The appends of each producer that wait for a join, in order.
        self._waiting: dict[_Key, deque[Append]] = {}
        # The producers for which ``prepare`` has a join in flight.
        self._prepared: set[_Key] = set()

    def prepare(self, replica: Replica, append: Append) -> None:
        """Begin the join that an append will need, before its payloads are validated on a thread.
        The partitions of a request then still share one call."""
        key = replica, append.batches[0].header.producer_id
        if key not in self._prepared and key not in self._waiting and _needs_join(replica, append):
            self._prepared.add(key)
            append.join = self._joins.begin(append)
            append.join.callbacks.append(partial(self._prepared.discard, key))

    def admit(self, replica: Replica, append: Append) -> None:
        """Append validated batches now or after a join. ``append.done`` receives any error."""
        key = replica, append.batches[0].header.producer_id
        waiting = self._waiting.setdefault(key, deque())
        waiting.append(append)
        if len(waiting) == 1:
            self._resume(key)

    def _resume(self, key: _Key) -> None:
        replica = key[0]
        waiting = self._waiting[key]
        while waiting:
            append = waiting[0]
            try:
                replica.check_append(append)  # The partition may have changed during the wait.
                if _needs_join(replica, append):
                    join = append.join = append.join or self._joins.begin(append)
                    if not join.is_finished:
                        join.callbacks.append(partial(self._resume, key))
                        return
                    _share_failure(append, join, waiting)
                    _check_joined(replica, append, join)
                self._append(replica, append)
            except Exception as error:  # noqa: BLE001 - after a bug, the other appends continue
                complete(append, failure_of(error, indeterminate=True))
            waiting.popleft()
        del self._waiting[key]


def _needs_join(replica: Replica, append: Append) -> bool:
    """Return False if the transaction is open in the log, or the log already has the batches."""
    producers = replica.log.producers
    last = append.batches[-1].header
    state = producers.get(last.producer_id)
    if state is None or state.epoch != last.producer_epoch:
        return True
    return (
        state.open is None and producers.check(last).decision is not SequenceDecision.DUPLICATE_HIT
    )


def _share_failure(first: Append, join: Join, waiting: deque[Append]) -> None:
    """Give a failed join to the appends that waited behind it in the same epoch. They would each
    wait for a join of their own, only to be out of sequence."""
    if join.error is not None:
        epoch = first.batches[0].header.producer_epoch
        for later in waiting:
            if later.batches[0].header.producer_epoch == epoch:
                later.join = join


def _check_joined(replica: Replica, append: Append, join: Join) -> None:
    if join.error is not None:
        raise join.error.with_traceback(None)
    producer_id = append.batches[0].header.producer_id
    state = replica.log.producers.get(producer_id)
    if state is not None and join.number <= state.ended_number:
        # A marker with a higher epoch means that the coordinator has aborted the transaction.
        is_fenced = state.epoch > append.batches[0].header.producer_epoch
        raise ServiceError(
            Reason.INVALID_PRODUCER_EPOCH if is_fenced else Reason.INVALID_TRANSACTION_STATE,
            f"producer {producer_id}: the transaction ended before the batch could be appended",
        )
