"""Lets a read "to the end" wait for the transactions that hide finished records from it.

A read_committed reader stops at the oldest open transaction. Its result is still complete if only
the records of open and aborted transactions follow, as in the partition of a single transactional
producer. Otherwise the reader waits until the last stable offset has passed the records that were
finished when it began. Later transactions start after those records, so they cannot prolong the
wait. If the wait is in vain, the read is incomplete, and names the transaction.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from weakref import WeakKeyDictionary

from millstream.v1 import transaction_service_pb2 as transaction_pb
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import BlockingTransaction
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.cluster.transactions.blocking import WAIT_MS
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.storage.model.unstable import UnstableTransactions

_POLL_S = 0.02
# Less than the two seconds within which a leader must report its offsets to a search.
_NAME_LOOKUP_S = 1.0


class TransactionWaits:
    """Finds the transactions that block the partitions of this leader."""

    def __init__(self, context: BrokerContext) -> None:
        self._context = context
        #: Set by the broker. Only the coordinators know the transactional ids.
        self.coordinators: TransactionCoordinators | None = None
        # The last transaction that was reported for each log.
        self._reported: WeakKeyDictionary[UnstableTransactions, BlockingTransaction] = (
            WeakKeyDictionary()
        )
        # The last stable offset of each log at which a wait was in vain.
        self._awaited: WeakKeyDictionary[UnstableTransactions, int] = WeakKeyDictionary()

    async def wait(self, replicas: Iterable[Replica]) -> dict[Replica, BlockingTransaction]:
        """Wait until the records that are finished now are readable. Returns the transaction of
        each replica where they are not. A transaction that outlasted a wait gets a tenth of the
        time, because the searches of a dashboard or of a SQL query would each wait in turn."""
        ends = {replica: replica.finished_end_offset for replica in replicas}
        now_ms = self._context.clock.monotonic_ms
        began_ms = now_ms()
        while True:
            ends = {one: end for one, end in ends.items() if one.last_stable_offset < end}
            if not ends:
                return {}
            wait_ms = WAIT_MS // 10 if all(map(self._was_awaited, ends)) else WAIT_MS
            if now_ms() - began_ms >= wait_ms:
                break
            await asyncio.sleep(_POLL_S)
        self._awaited.update({one.log.unstable: one.last_stable_offset for one in ends})
        blocking = {replica: self._report(replica) for replica in ends}
        await self._name([each for each in blocking.values() if not each.transactional_id])
        return blocking

    async def lasting(self, replicas: Iterable[Replica]) -> dict[Replica, BlockingTransaction]:
        """Return the transactions that hide finished records, and that have been open for longer
        than a read waits. This is for readers that follow new records, and call it often."""
        blocked = [one for one in replicas if one.last_stable_offset < one.finished_end_offset]
        now = self._context.clock.timeline().as_known()
        blocked = [one for one in blocked if (one.transaction_age_ms(now) or 0) >= WAIT_MS]
        new = [replica for replica in blocked if self._known(replica) is None]
        blocking = {replica: self._report(replica) for replica in blocked}
        await self._name([blocking[replica] for replica in new])
        return blocking

    def _was_awaited(self, replica: Replica) -> bool:
        return self._awaited.get(replica.log.unstable) == replica.last_stable_offset

    def _known(self, replica: Replica) -> BlockingTransaction | None:
        reported = self._reported.get(replica.log.unstable)
        is_current = reported is not None and reported.offset == replica.last_stable_offset
        return reported if is_current else None

    def _report(self, replica: Replica) -> BlockingTransaction:
        if (blocking := self._known(replica)) is None:
            log = replica.log
            oldest = log.unstable.oldest(replica.state.high_watermark)
            blocking = BlockingTransaction(offset=replica.last_stable_offset)
            if oldest is not None:
                blocking.producer_id = log.producers.owner_of(oldest)
            self._reported[log.unstable] = blocking
        return blocking

    async def _name(self, transactions: list[BlockingTransaction]) -> None:
        """Fill in the transactional ids, unless a coordinator does not respond in time."""
        if not transactions or self.coordinators is None:
            return
        request = transaction_pb.ListTransactionsRequest(
            producer_ids={each.producer_id for each in transactions}
        )
        with suppress(ServiceError, TimeoutError):
            async with asyncio.timeout(_NAME_LOOKUP_S):
                listed = await self.coordinators.list(request)
            names = {each.producer.producer_id: each.transactional_id for each in listed}
            for transaction in transactions:
                transaction.transactional_id = names.get(transaction.producer_id, "")
