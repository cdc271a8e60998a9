"""Decides what the producer sends, what it retries, and when a batch fails.

The owner gets requests from ``collect``, and passes responses to ``on_response`` and broken streams
to ``on_broken``. These rules apply to each partition:

- At most ``max.in.flight`` batches are in flight. A batch keeps its sequence number in every retry
  (invariant 23, batches in flight). No new batch is sent while a retry is pending, which preserves
  the order.
- A new producer epoch is needed if a batch was definitely not appended and leaves a gap in the
  sequence numbers, or if a partition no longer knows this producer. The epoch begins only when the
  result of every batch in flight, on every partition, is known (KAFKA-14034, KAFKA-12152). No new
  batch is sent until then.
- A batch that may have been appended is never sent under another epoch, because that could write it
  twice. It fails with an indeterminate error.
- If a policy rejects some records of a batch, only these fail. The others are sent again.

After a restore of the cluster, batches go to the topic with the same name, and the next epoch
begins with a new producer id. A sequence error then proves that the restored log does not contain
the batch.

The pending batches of a deleted topic go to a new topic with the same name, if there already is
one: a producer cannot know whether it has accepted them before or after the deletion. A batch that
the old topic may have stored fails instead, because a consumer could receive it twice.

A transactional producer never starts an epoch itself. A batch that fails dooms its transaction, and
the abort brings the next epoch.

This module does no I/O, and receives the time in milliseconds as an argument. It is not
thread-safe.
"""

from collections.abc import Callable, Sequence
from itertools import chain

from millstream._client.cluster import ClusterCache, ClusterChange, TopicInfo
from millstream._client.config import ProducerConfig
from millstream._client.retry import Random, client_backoff
from millstream._errors import (
    MillstreamError,
    PermissionDeniedError,
    ProducerFencedError,
    PurgedError,
    RejectedRecordError,
    ThrottledError,
    TimedOutError,
    UnknownPartitionError,
    UnknownTopicError,
)
from millstream._errors.status import from_reason
from millstream._producer.accumulator import Accumulator
from millstream._producer.batch import Batch, Durability
from millstream._producer.call import PRODUCER_EPOCH_MAX, ProduceCall, ProducerIdentity
from millstream._producer.outcome import SEQUENCE_ERRORS, AttemptOutcome, outcome_of
from millstream._producer.partition_queue import PartitionQueue, TopicQueues
from millstream._producer.transaction_state import TransactionState, copy_of
from millstream._producer.unreported import UnreportedFailures
from millstream.record.batch import SEQUENCE_MODULUS
from millstream.v1 import broker_service_pb2, errors_pb2

# Requests of about this size give the highest throughput.
_REQUEST_BYTES_TARGET = 256 * 1024
# How many sequences of forgotten topics to keep. Beyond this, a new epoch resets all sequences.
_SEQUENCES_MAX = 10_000
# How long a broker's notice about a quota is valid. It is repeated every second during a delay.
_THROTTLED_MS = 5_000
_OK = errors_pb2.ERROR_REASON_UNSPECIFIED
_DUPLICATE = errors_pb2.ERROR_REASON_DUPLICATE_SEQUENCE
# A newer broker may report a durability that is not in this table.
_DURABILITIES = {durability.value: durability for durability in Durability}

# Marks the error of a stream that failed before it could write a request.
_NOT_CONNECTED = "not_connected"


class BatchSender:
    """Turns a producer's queued batches into requests, and processes their responses."""

    def __init__(
        self,
        config: ProducerConfig,
        accumulator: Accumulator,
        cluster: ClusterCache,
        random: Random,
    ) -> None:
        self._config = config
        self._accumulator = accumulator
        self._cluster = cluster
        self._random = random
        self._in_flight_max = config.max_in_flight_requests_per_connection
        # How long a batch waits for more records while an earlier one is in flight. As in Nagle's
        # algorithm (RFC 896), this keeps many small batches from queuing up on a busy machine. The
        # wait is limited, because a round trip takes too long on a slow network.
        self._linger_in_flight_ms = max(config.linger_ms, config.linger_in_flight_ms)
        self._last_correlation_id = 0
        # Requests in flight by correlation id, oldest first.
        self._calls: dict[int, ProduceCall] = {}
        # Nodes whose stream goes to a former address. They get no requests until it is closed.
        self.moved: set[int] = set()
        # For each recreated topic, the queues of its predecessors, oldest first. The topic gets no
        # requests until they have handed over their batches.
        self._predecessors: dict[str, list[TopicQueues]] = {}
        self.identity = ProducerIdentity()
        # The current transaction, or None for a producer without a transactional id.
        self.transaction = TransactionState() if config.transactional_id else None
        if self.transaction is not None:
            accumulator.check_transaction = self.transaction.check_send
        # True if the producer allocates its own id and starts its own epochs.
        self._owns_epochs = config.idempotent and self.transaction is None
        # True if a new producer epoch must begin before any new batch is sent.
        self.new_epoch_due = False
        self._new_id_due = False
        # Set when the producer cannot continue.
        self.fatal: MillstreamError | None = None
        # Called with every batch that was delivered or has failed.
        self.on_done: Callable[[Batch], None] = accumulator.release
        # Called with the topic and the error of a failed batch, before the application sees it.
        self.on_failure: Callable[[str, MillstreamError], None] = lambda topic, error: None
        self.unreported = UnreportedFailures()
        # Number of running flushes. While there are any, open batches are sent without delay.
        self.flushing = 0
        # The time at which `collect` must next be called, or None if no timer is needed.
        self.wake_at_ms: int | None = None
        # The last notice about an exceeded quota, and when it expires.
        self._throttled: tuple[MillstreamError | None, int] = None, 0

    # ---- sending

    @property
    def needs_producer_id(self) -> bool:
        """True if records wait for a producer id to be allocated."""
        waiting = self.identity.producer_id == 0 and self._owns_epochs
        return waiting and bool(self._accumulator.active) and self.fatal is None

    def collect(self, now_ms: int) -> list[ProduceCall]:
        """The requests to send now, in order per node. Their batches are now in flight."""
        self.wake_at_ms = None
        if self._predecessors:
            self._hand_over_batches()
        if self.new_epoch_due:
            self._begin_epoch()
        if self._accumulator.ended or (self.identity.producer_id == 0 and self._config.idempotent):
            return []
        if self.transaction is not None and not self.transaction.may_send:
            self._abandon_transaction(self.transaction)
            return []
        calls: dict[int, list[ProduceCall]] = {}
        self._accumulator.count_freed()
        for queue in list(self._accumulator.active):
            self._collect_queue(queue, now_ms, calls)
            if not queue.in_flight:
                self._accumulator.drop_idle(queue)
        if self.transaction is not None:
            self.transaction.is_used = self.transaction.is_used or any(calls.values())
            if not self.transaction.may_send:  # a batch has failed just now
                self._abandon_transaction(self.transaction)
        return list(chain.from_iterable(calls.values()))

    def _collect_queue(
        self, queue: PartitionQueue, now_ms: int, calls: dict[int, list[ProduceCall]]
    ) -> None:
        if queue.topic.deleted is not None:
            self.fail_queue(queue, queue.topic.deleted)  # appended during the deletion
            return
        if queue.topic.unconfirmed or queue.topic.missing or queue.topic.name in self._predecessors:
            return
        if queue.number >= len(queue.topic.info.partitions):
            self.fail_queue(queue, _lost_partition(queue))  # appended during the change
            return
        leader_id = queue.leader_id
        if leader_id is None or leader_id not in self._cluster.nodes or leader_id in self.moved:
            return
        of_node = calls.setdefault(leader_id, [])
        at = 0
        if queue.retrying:
            if queue.outstanding:
                return
            if now_ms < queue.retry_at_ms:
                self._wake_at(queue.retry_at_ms)
                return
            queue.retrying = False
            for batch in queue.in_flight:
                if not batch.needs_new_epoch:
                    at = self._put(queue, batch, leader_id, now_ms, of_node, at)
        while not self.new_epoch_due and len(queue.in_flight) < self._in_flight_max:
            if not queue.sealed and not (queue.drafts and self._seal_if_due(queue, now_ms)):
                return
            taken = queue.sealed.popleft()
            self._assign_sequence(queue, taken)
            queue.in_flight.append(taken)
            at = self._put(queue, taken, leader_id, now_ms, of_node, at)

    def _seal_if_due(self, queue: PartitionQueue, now_ms: int) -> bool:
        """Close the first draft, or return False if it still waits for more records."""
        first = queue.drafts[0]
        if len(queue.drafts) == 1 and not (first.draft and first.draft.full):
            linger_ms = self._linger_in_flight_ms if queue.in_flight else self._config.linger_ms
            due_ms = first.created_ms + linger_ms
            if now_ms < due_ms and not self.flushing:
                self._wake_at(int(due_ms) + 1)
                return False
        self._accumulator.close_drafts(queue, 1)
        return True

    def _assign_sequence(self, queue: PartitionQueue, batch: Batch) -> None:
        """Give the batch its sequence; a new producer id or epoch starts every partition at 0."""
        if batch.base_sequence >= 0:
            return
        producer = (self.identity.producer_id, self.identity.epoch)
        if queue.producer != producer:
            queue.producer = producer
            queue.next_sequence = 0
        batch.base_sequence = queue.next_sequence
        queue.next_sequence = (queue.next_sequence + batch.count) % SEQUENCE_MODULUS

    def _put(
        self,
        queue: PartitionQueue,
        batch: Batch,
        node_id: int,
        now_ms: int,
        of_node: list[ProduceCall],
        at: int,
    ) -> int:
        """Add a batch to request number ``at`` or a later one, to keep the order of batches.

        Returns the first request that the partition's next batch may go into.
        """
        while at < len(of_node) and of_node[at].bytes + batch.bytes > _REQUEST_BYTES_TARGET:
            at += 1
        if at >= len(of_node):
            self._last_correlation_id += 1
            call = ProduceCall(self._last_correlation_id, node_id, now_ms, self.identity)
            self._calls[call.correlation_id] = call
            of_node.append(call)
            at = len(of_node) - 1
        of_node[at].add(queue, batch)
        batch.outstanding = True
        batch.attempts += 1
        queue.outstanding += 1
        queue.leader_epoch = queue.topic.info.partitions[queue.number].leader_epoch
        return at + 1

    def _wake_at(self, moment_ms: int) -> None:
        if self.wake_at_ms is None or moment_ms < self.wake_at_ms:
            self.wake_at_ms = moment_ms

    # ---- responses

    def on_written(self, call: ProduceCall) -> None:
        """Complete a request with acks=0 once it is sent, because it receives no response."""
        if self._calls.pop(call.correlation_id, None) is None:  # its stream broke meanwhile
            return
        for queue, batch in call.waiting.values():
            self._answered(queue, batch)
            self._finish(queue, batch)

    def on_response(self, response: broker_service_pb2.ProduceResponse, now_ms: int) -> None:
        """Process a response. Results for batches that are no longer pending are ignored."""
        for result in response.results:
            call = self._calls.get(result.correlation_id)
            if call is None:
                continue
            entry = call.waiting.pop((result.topic_id, result.partition), None)
            if not call.waiting:
                del self._calls[result.correlation_id]
            if entry is None:
                continue
            queue, batch = entry
            self._answered(queue, batch)
            if result.error in (_OK, _DUPLICATE):
                self._succeed(queue, batch, result)
            elif result.rejected_records and not batch.abandoned:
                error: MillstreamError = RejectedRecordError(result.message)
                self._reject(queue, batch, result.rejected_records, error, now_ms)
            else:
                error = from_reason(
                    result.error,
                    result.message,
                    result.retry,
                    indeterminate=result.indeterminate,
                    retry_after_ms=result.retry_after_ms,
                )
                if isinstance(error, PermissionDeniedError):
                    error.details["resource"] = queue.topic.name  # the message may have only its id
                self._attempt_failed(queue, batch, error, now_ms)

    def on_throttled(
        self, node_id: int, response: broker_service_pb2.ProduceResponse, now_ms: int
    ) -> None:
        """Remember that a node delays its batches because of a quota, to explain later timeouts."""
        error = ThrottledError(response.quota_message, details={"quota": response.exceeded_quota})
        self._throttled = error, now_ms + _THROTTLED_MS
        for queue in tuple(self._accumulator.active):
            if queue.number < len(queue.topic.info.partitions) and queue.leader_id == node_id:
                for batch in queue.batches():
                    batch.throttled = error

    def throttled(self, now_ms: int) -> MillstreamError | None:
        """Return the quota that a broker has recently reported as exceeded. This is thread-safe."""
        error, until_ms = self._throttled
        return error if now_ms < until_ms else None

    def on_broken(
        self, node_id: int, error: MillstreamError, now_ms: int, *, was_connected: bool = True
    ) -> None:
        """Handle a broken stream. If it was ever connected, its batches may have been appended."""
        if error.indeterminate and not was_connected:
            # Otherwise the batches could not be sent under a new epoch after a long outage.
            error = copy_of(error, indeterminate=False)
            error.details = {**error.details, _NOT_CONNECTED: "true"}
        self.moved.discard(node_id)
        for call in [call for call in self._calls.values() if call.node_id == node_id]:
            del self._calls[call.correlation_id]
            for queue, batch in call.waiting.values():
                self._answered(queue, batch)
                self._attempt_failed(queue, batch, error, now_ms)

    def _answered(self, queue: PartitionQueue, batch: Batch) -> None:
        batch.outstanding = False
        queue.outstanding -= 1

    def _succeed(
        self, queue: PartitionQueue, batch: Batch, result: broker_service_pb2.ProduceResult
    ) -> None:
        offset = result.base_offset if result.HasField("base_offset") else None
        appended_ms = result.append_timestamp_ms if queue.topic.info.log_append_time else None
        durability = _DURABILITIES.get(result.durability) or Durability.UNSPECIFIED
        queue.last_failure = None
        self._finish(queue, batch, None, offset, appended_ms, durability)

    def _finish(
        self,
        queue: PartitionQueue,
        batch: Batch,
        error: MillstreamError | None = None,
        base_offset: int | None = None,
        append_timestamp_ms: int | None = None,
        durability: Durability = Durability.UNSPECIFIED,
    ) -> None:
        """Remove a batch from its queue and complete it."""
        if batch in queue.in_flight:
            queue.in_flight.remove(batch)
        self._accumulator.drop_idle(queue)
        if batch.done:  # It was abandoned, and its callbacks have received that error.
            batch.callbacks = ()
        elif error is None:
            batch.complete(None, base_offset, append_timestamp_ms, durability)
        else:
            self._report_failure(batch, error)
        self.on_done(batch)

    def _report_failure(self, batch: Batch, error: MillstreamError) -> None:
        """Complete a batch with an error, and doom its transaction."""
        self.on_failure(batch.topic, error)
        doomed = 0
        if self.transaction is not None:
            error = self.transaction.fail(error)
            doomed = 0 if self.transaction.failure is None else self.transaction.number
        batch.claim_for_callbacks()
        self.unreported.add(batch, error, doomed)
        batch.complete(error)

    def _attempt_failed(
        self, queue: PartitionQueue, batch: Batch, error: MillstreamError, now_ms: int
    ) -> None:
        batch.indeterminate |= error.indeterminate and not batch.needs_new_epoch
        if batch.before_restore and isinstance(error, SEQUENCE_ERRORS):
            batch.indeterminate = False
        batch.last_failure = queue.last_failure = error
        if not isinstance(error, TimedOutError):  # a quota explains only a timeout
            batch.throttled = None
        earlier = queue.in_flight[: queue.in_flight.index(batch)]
        outcome = outcome_of(
            batch,
            error,
            earlier=earlier,
            idempotent=self._config.idempotent,
            retries_max=self._config.retries,
            restore_possible=self._cluster.interrupted,
            transactional=self.transaction is not None,
        )
        if outcome is AttemptOutcome.RETRY:
            self._retry(queue, batch, error, now_ms)
        elif outcome is AttemptOutcome.AWAIT_NEW_EPOCH:
            batch.needs_new_epoch = True
            self.new_epoch_due = True
        elif outcome is AttemptOutcome.SPLIT:
            self._split(queue, batch, [0, batch.count // 2], now_ms)
        elif outcome is AttemptOutcome.FATAL:
            self.fail_all(error)
        else:
            self._fail(queue, batch, error)

    def _split(
        self, queue: PartitionQueue, batch: Batch, starts: Sequence[int], now_ms: int
    ) -> list[Batch]:
        place = queue.in_flight.index(batch)
        batch.add_waiter(self.on_done)  # the original batch keeps the callbacks
        queue.in_flight[place : place + 1] = parts = batch.split(starts)
        queue.retrying = True
        queue.retry_at_ms = now_ms
        return parts

    def _reject(
        self,
        queue: PartitionQueue,
        batch: Batch,
        indexes: Sequence[int],
        error: MillstreamError,
        now_ms: int,
    ) -> None:
        """Fail the records that a policy rejects, and send the others under a new epoch."""
        if self._config.idempotent:
            # The leader has expected this sequence number, so its log has none of these batches.
            # After the gap, it cannot append them in this epoch either.
            for unstored in queue.in_flight[queue.in_flight.index(batch) :]:
                unstored.indeterminate = False
                unstored.needs_new_epoch = self._owns_epochs
        if len(indexes) == batch.count:
            self._fail(queue, batch, error)
            return
        rejected = set(indexes)
        starts = [
            index
            for index in range(batch.count)
            if not index or (index in rejected) != (index - 1 in rejected)
        ]
        self.new_epoch_due = self.new_epoch_due or self._owns_epochs
        for start, part in zip(starts, self._split(queue, batch, starts, now_ms), strict=True):
            if start in rejected:
                self._fail(queue, part, error)
            else:
                part.needs_new_epoch = self._owns_epochs

    def _retry(
        self, queue: PartitionQueue, batch: Batch, error: MillstreamError, now_ms: int
    ) -> None:
        config = self._config
        backoff = client_backoff(config.retry_backoff_ms, config.retry_backoff_max_ms, self._random)
        backoff.failures = max(0, batch.attempts - 1)
        moment_ms = now_ms + max(backoff.next_whole_ms(), error.retry_after_ms)
        queue.retry_at_ms = max(queue.retry_at_ms, moment_ms) if queue.retrying else moment_ms
        queue.retrying = True

    def _fail(self, queue: PartitionQueue, batch: Batch, error: MillstreamError) -> None:
        """Fail a batch. This leaves a gap if later batches already have sequence numbers."""
        last = bool(queue.in_flight) and queue.in_flight[-1] is batch
        if self._owns_epochs and batch.base_sequence >= 0:
            if last and not batch.indeterminate:
                queue.next_sequence = batch.base_sequence
            else:
                self.new_epoch_due = True
        self._finish(queue, batch, copy_of(error, indeterminate=batch.indeterminate))

    # ---- limits

    def forget_unused(self, now_ms: int) -> list[str]:
        """Drop topics that have not been used for a while, and return their names.

        Their sequence numbers are kept, or brokers would mistake new records for duplicates.
        """
        names = self._accumulator.forget_unused(now_ms)
        if len(self._accumulator.sequences) > _SEQUENCES_MAX and self.transaction is None:
            self._accumulator.sequences.clear()
            self.new_epoch_due = self._config.idempotent
        return names

    def expire(self, now_ms: int) -> list[int]:
        """Fail batches older than delivery.timeout.ms, and return the nodes whose responses are
        late.

        The owner must close the streams to those nodes. Call this regularly while records are
        pending.
        """
        limit_ms = now_ms - self._config.delivery_timeout_ms
        for queue in list(self._accumulator.active):
            for batch in queue.batches():
                if batch.created_ms > limit_ms:
                    break
                self.abandon(queue, batch, _expired(queue, batch))
        late_ms = now_ms - self._config.request_timeout_ms
        return list({call.node_id for call in self._calls.values() if call.sent_ms <= late_ms})

    def waits_since(self, moment_ms: int) -> bool:
        """Return True if a batch that was due at ``moment_ms`` is still unacknowledged."""
        created_ms = moment_ms - self._config.linger_ms
        oldest = (queue.batches()[:1] for queue in tuple(self._accumulator.active))
        return any(batch.created_ms <= created_ms for first in oldest for batch in first)

    def deposed_leaders(self, overdue_ms: int) -> list[int]:
        """Return the former leaders whose responses are no longer worth waiting for.

        A healthy former leader responds by itself, and its response prevents a duplicate. A node is
        therefore included only if it is fenced, or if the request was sent before ``overdue_ms``.
        """
        deposed = {
            call.node_id
            for call in self._calls.values()
            if call.sent_ms <= overdue_ms or not self._cluster.is_alive(call.node_id)
            if any(
                queue.leader_id not in (None, call.node_id) for queue, _ in call.waiting.values()
            )
        }
        return sorted(deposed)

    def drained_moved_nodes(self, overdue_ms: int) -> list[int]:
        """Return the moved nodes with no request in flight that was sent after ``overdue_ms``.

        The former address may still reach the same node, whose response prevents a duplicate.
        """
        awaited = {call.node_id for call in self._calls.values() if call.sent_ms > overdue_ms}
        return sorted(self.moved - awaited)

    def abandon(self, queue: PartitionQueue, batch: Batch, error: MillstreamError) -> None:
        """Report a batch as failed to the application.

        A batch in flight stays in its queue, because only the response shows whether its sequence
        number was used.
        """
        if batch.done:
            return
        if batch.draft is not None:
            self._accumulator.close_drafts(queue)
        if batch in queue.sealed:
            queue.sealed.remove(batch)
            error.indeterminate = False
            self._finish(queue, batch, error)
        elif batch.outstanding:
            error.indeterminate = True
            batch.abandoned = True
            self._report_failure(batch, error)
            if batch.callbacks:
                self.on_done(batch.copy_for_callbacks())
        elif batch in queue.in_flight:
            self._fail(queue, batch, error)

    def abandon_all(
        self, *, queued: bool = True, in_flight: bool = True, wanted: bool = False
    ) -> None:
        """Drop unacknowledged batches. With ``wanted``, the failures count as reported."""
        for queue in list(self._accumulator.active):
            for batch in queue.batches():
                sent = batch in queue.in_flight
                if in_flight if sent else queued:
                    if wanted and not batch.done:
                        self._accumulator.close_drafts(queue)
                        batch.claim(0, batch.count)
                    self.abandon(
                        queue,
                        batch,
                        PurgedError("the record was dropped before it was acknowledged"),
                    )

    def fail_all(self, error: MillstreamError) -> None:
        """Fail all pending batches and every later send, because the producer cannot continue."""
        self.fatal = error
        self._accumulator.refuse(lambda: copy_of(error, indeterminate=False))
        self._accumulator.ended = True
        self.fail_pending(error)

    def fail_pending(self, error: MillstreamError) -> None:
        """Fail all pending batches."""
        for queue in list(self._accumulator.active):
            self.fail_queue(queue, error)

    def fail_unanswered(self) -> None:
        """Finish the batches that ``abandon_all`` left in flight, as no response will arrive."""
        for queue in list(self._accumulator.active):
            self.fail_queue(queue, PurgedError("the record was dropped before it was acknowledged"))

    def fail_queue(self, queue: PartitionQueue, error: MillstreamError) -> None:
        """Fail all batches of a partition for the same reason, each with its own error object."""
        for call in list(self._calls.values()):
            for key in [key for key, entry in call.waiting.items() if entry[0] is queue]:
                del call.waiting[key]
            if not call.waiting:
                del self._calls[call.correlation_id]
        self._accumulator.close_drafts(queue)
        # A draft that another thread has added since then is left for the next call.
        for batch in (*queue.in_flight, *queue.sealed):
            unsure = batch.indeterminate or batch.outstanding
            self._finish(queue, batch, copy_of(error, indeterminate=unsure))
        queue.sealed.clear()
        queue.outstanding = 0
        queue.retrying = False

    def pending(self) -> list[Batch]:
        """Return all batches whose result the application does not have yet.

        This is thread-safe.
        """
        found: dict[Batch, None] = {}
        for queue in tuple(self._accumulator.active):
            # Batches may concurrently move from an earlier collection in this list to a later one.
            found.update(dict.fromkeys((*queue.drafts, *queue.sealed, *queue.in_flight)))
        return [batch for batch in found if not batch.done]

    # ---- transactions

    def _abandon_transaction(self, transaction: TransactionState) -> None:
        """Report the batches of a transaction that cannot commit as failed."""
        for queue in list(self._accumulator.active):
            for batch in queue.batches():
                self.abandon(queue, batch, transaction.refusal())

    def drop_transaction(self) -> list[int]:
        """Forget all batches and sequences between two transactions, and return the nodes that have
        requests in flight."""
        assert self.transaction is not None
        node_ids = sorted({call.node_id for call in self._calls.values()})
        self.fail_pending(self.transaction.refusal())
        self._accumulator.sequences.clear()
        return node_ids

    # ---- epochs

    def set_producer_id(self, producer_id: int, epoch: int) -> None:
        """Use a freshly allocated producer id."""
        self.identity = ProducerIdentity(producer_id, epoch)

    def _begin_epoch(self) -> None:
        """Start a new producer epoch, unless the result of a batch in flight is still unknown."""
        active = tuple(self._accumulator.active)
        for queue in active:
            for batch in queue.in_flight:
                if batch.outstanding or batch.indeterminate:
                    return
        for queue in active:
            for batch in reversed(queue.in_flight):
                batch.forget_sequence()
                queue.sealed.appendleft(batch)
            queue.in_flight.clear()
            queue.retrying = False
        identity = self.identity
        if self._new_id_due or identity.epoch >= PRODUCER_EPOCH_MAX:
            self.identity = ProducerIdentity()
        else:
            self.identity = ProducerIdentity(identity.producer_id, identity.epoch + 1)
        self.new_epoch_due = self._new_id_due = False

    # ---- metadata

    def on_cluster_change(self, change: ClusterChange) -> None:
        """Apply new metadata: leaders, partitions, deleted topics, a restore."""
        if change.restored:
            self._on_restore()
        for info in change.removed_topics:
            queues = self._accumulator.topics.get(info.name)
            if queues is None or queues.info.topic_id != info.topic_id:
                continue
            if queues.idle:
                self.drop_topic(queues, deleted_topic(info.name))
            else:
                queues.missing = True
        for info in change.topics:
            queues = self._accumulator.topics.get(info.name)
            if queues is None:
                continue
            if queues.missing and queues.info.topic_id != info.topic_id:
                self._on_recreated(queues, info)
            elif queues.unconfirmed or queues.info.topic_id == info.topic_id:
                queues.unconfirmed = queues.missing = False
                lost = queues.partitions[len(info.partitions) :]
                # A thread that receives one of these errors must already see the new partitions.
                self._accumulator.update(queues, info)
                for queue in lost:
                    self.fail_queue(queue, _lost_partition(queue))
                self._retry_under_new_leaders(queues)

    def _on_recreated(self, former: TopicQueues, info: TopicInfo) -> None:
        former.missing = False
        self._predecessors.setdefault(info.name, []).append(former)
        self._accumulator.add_topic(info)

    def _hand_over_batches(self) -> None:
        """Move batches to each recreated topic, once all requests for its predecessors have a
        result. Only the result shows that a batch was not appended."""
        for name, predecessors in list(self._predecessors.items()):
            if any(queue.outstanding for former in predecessors for queue in former.partitions):
                continue
            del self._predecessors[name]
            for former in reversed(predecessors):
                former.deleted = deleted_topic(name)
                for queue in former.partitions:
                    if (successor := self._accumulator.topics.get(name)) is not None:
                        self._accumulator.hand_over(queue, successor)
                    self.fail_queue(queue, former.deleted)

    def _on_restore(self) -> None:
        if self.transaction is not None and self.identity.producer_id:
            # The backup may have this epoch, with only a part of its transaction.
            self.fail_all(
                ProducerFencedError(
                    "the cluster was restored from a backup or emptied; create a new producer"
                )
            )
        self.new_epoch_due = self._new_id_due = self._owns_epochs
        for queues in self._accumulator.topics.values():
            queues.unconfirmed, queues.missing = True, False
        for queue in tuple(self._accumulator.active):
            for batch in queue.in_flight:
                batch.before_restore = True

    def drop_topic(self, queues: TopicQueues, error: MillstreamError) -> None:
        """Fail the batches of a topic that no longer exists. A later send looks it up again."""
        self._accumulator.forget(queues.name)
        queues.deleted = error
        for queue in queues.partitions:
            self.fail_queue(queue, error)

    def _retry_under_new_leaders(self, queues: TopicQueues) -> None:
        """Retry immediately where a leader was elected since the last attempt."""
        for queue, partition in zip(queues.partitions, queues.info.partitions, strict=False):
            if queue.retrying and partition.leader_epoch > queue.leader_epoch:
                queue.retry_at_ms = 0


def deleted_topic(name: str) -> MillstreamError:
    """Return the error for the pending records of a deleted topic."""
    return UnknownTopicError(f"the topic {name!r} was deleted")


def _lost_partition(queue: PartitionQueue) -> MillstreamError:
    return UnknownPartitionError(
        f"{queue.topic.name} has no partition {queue.number} since the cluster was restored from a"
        " backup or emptied"
    )


def _expired(queue: PartitionQueue, batch: Batch) -> MillstreamError:
    """Return the error for a batch that reached delivery.timeout.ms.

    If the broker rejected every attempt, its reason is more helpful than a timeout.
    """
    text, last = "the record was not acknowledged within delivery.timeout.ms", batch.last_failure
    if (quota := batch.throttled) is not None:
        return TimedOutError(f"{text}, because {quota.message}", details=quota.details)
    if last is None:
        earlier = queue.last_failure
        return TimedOutError(f"{text}; an earlier batch failed with {earlier}" if earlier else text)
    if batch.indeterminate or _NOT_CONNECTED in last.details:
        return TimedOutError(f"{text}; the last attempt failed with {last}", details=last.details)
    return type(last)(f"{last.message} ({text})", details=last.details)
