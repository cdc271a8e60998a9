"""The single entry point for writes: validates the batches for one partition and appends them.

`Produce`, `Publish` and all other writes go through ``Appender.submit``. Small appends that arrive
together are validated as a group. Payloads that are slow to validate are validated on a thread.
Later appends to the same partition then queue behind them, which preserves their order (invariant
20, offsets). In the same way, the appends that a policy may change then queue for the worker that
rewrites them. The appends of a topic that requires schemas are always validated on the thread.
"""

from collections import deque
from collections.abc import Sequence
from functools import partial

from millstream.record import build_batch, compress, decompress, parse_header
from millstream.record.batch import ATTRIBUTE_CONTROL, CODEC_MASK
from millstream_metadata.image import ALERT_HISTORY_TOPIC, ALERT_STATE_TOPIC, ERASURES_TOPIC
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.features.append_rewriting import AppendRewriting
from millstream_server.broker.features.schemas import SchemaFeature
from millstream_server.broker.produce import kafka_intake
from millstream_server.broker.produce.group_validation import codec_of, validate_group
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.produce.validation import (
    check_payloads,
)
from millstream_server.broker.replicas.completion import complete, failure_of
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.appends import Append
from millstream_server.broker.state.record_times import check_times
from millstream_server.broker.transactions.admission import Admission
from millstream_server.broker.transactions.joins import TransactionJoiner
from millstream_server.storage.model.appends import IncomingBatch

# A group that reaches one of these limits is processed at once, within the time budget of the
# client that has filled it. So little work remains for the end of the iteration.
_GROUP_APPENDS_MAX = 128
_GROUP_BYTES_MAX = 32 * 1024


class Appender:
    """Validates and appends batches. Only slow payload validation runs off the event loop."""

    def __init__(
        self,
        replicas: Replicas,
        joins: TransactionJoiner,
        policies: AppendRewriting,
        schemas: SchemaFeature,
    ) -> None:
        self._policies = policies
        self._schemas = schemas
        self._admission = Admission(joins, self._append)
        self._replicas = replicas
        self._context = replicas.context
        self.config = self._context.config
        self.counters = self._context.counters
        self.soon = self._context.soon
        self.budget = ByteBudget(self.config.inflight_bytes_max, "broker")
        self._closed = False
        # The appends that will be validated together, and their size.
        self._group: list[Append] = []
        self._group_bytes = 0
        self._validated: deque[Append] = deque()

    def close(self) -> None:
        """Reject all new appends. Appends that were already accepted continue."""
        self._process_group()
        self._closed = True

    def check_open(self) -> None:
        """Raise ServiceError NODE_SHUTTING_DOWN if the broker is stopping."""
        if self._closed:
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")

    def newest_epoch(self, topic_id: bytes, partition: int) -> int:
        """Return the partition's newest leader epoch that this broker knows."""
        return self._replicas.newest_epoch(topic_id, partition)

    def submit(self, append: Append) -> None:
        """Validate and append, now or at the end of this event loop iteration. ``append.done`` is
        called once, with a ServiceError on failure."""
        group = self._group
        if not group:
            self.soon.add(self._process_group)
        group.append(append)
        self._group_bytes += len(append.kafka_records) or sum(map(len, append.encoded))
        if len(group) >= _GROUP_APPENDS_MAX or self._group_bytes >= _GROUP_BYTES_MAX:
            self._process_group()

    def _process_group(self) -> None:
        group = self._group
        self._group = []
        self._group_bytes = 0
        validate_group(group, self._replicas.by_key)
        # A callback may submit more appends. The shared queue keeps them behind these.
        validated = self._validated
        validated += group
        while validated:
            append = validated.popleft()
            try:
                self._accept(append)
            except Exception as error:  # noqa: BLE001 - after a bug, the other appends continue
                complete(append, failure_of(error, indeterminate=True))

    def _accept(self, append: Append) -> None:
        """Append now, or begin the work that must come first. Raises ServiceError."""
        # The broker may have begun to stop while a `Publish` was waiting for a leader.
        self.check_open()
        replica = self._replicas.find_any(append.topic_id, append.partition)
        replica.check_append(append)
        if append.fault is not None:
            raise append.fault
        if replica.internal:
            self._check_internal(replica, append)
        if replica.checking or not append.has_valid_payloads:
            self._check_on_thread(replica, append)
        elif replica.rewriting or (
            append.topic_id in self._policies.topic_ids and self._policies.may_change(append)
        ):
            self._rewrite(replica, append)
        elif append.transactional_id:
            self._admission.admit(replica, append)
        else:
            self._append(replica, append)

    def _check_on_thread(self, replica: Replica, append: Append) -> None:
        codec = codec_of(replica)
        record_bytes_max = replica.settings.max_message_bytes
        bounds = replica.settings.timestamp_bounds
        required_schemas = replica.settings.required_schemas
        if append.transactional_id:
            self._admission.prepare(replica, append)
        replica.checking += 1
        batches = append.batches
        now_ms = self._context.clock.wall_ms()

        def job() -> Sequence[IncomingBatch]:
            checked: Sequence[IncomingBatch]
            if append.from_kafka:
                checked = kafka_intake.checked(batches, record_bytes_max, codec)
            else:
                check_payloads(batches, record_bytes_max)
                checked = batches if codec is None else _with_codec(batches, codec)
            if bounds is not None:
                check_times(checked, bounds, now_ms)
            if required_schemas:
                append.named_schemas = self._schemas.named_in(checked, required_schemas)
            return checked

        self._context.checks.submit(job, partial(self._checked, replica, append))

    def _check_internal(self, replica: Replica, append: Append) -> None:
        """Check that the writer owns the partition's shard (invariant 28, shard ownership). The
        log's producer state has the newest epoch. The producer id alone proves nothing, because
        every reader of the topic can see it."""
        if not append.from_node:
            raise ServiceError(
                Reason.INTERNAL_TOPIC, f"only nodes may write to {replica.state.topic}"
            )
        if replica.state.topic == ERASURES_TOPIC:
            raise ServiceError(Reason.INTERNAL_TOPIC, f"only erasures write to {ERASURES_TOPIC}")
        if replica.state.topic in (ALERT_STATE_TOPIC, ALERT_HISTORY_TOPIC):
            raise ServiceError(
                Reason.INTERNAL_TOPIC, f"only the alert evaluator writes to {replica.state.topic}"
            )
        if append.transactional_id:
            raise ServiceError(
                Reason.INTERNAL_TOPIC, f"{replica.state.topic} cannot be part of a transaction"
            )
        shards = self._context.cluster.image.shards
        number = replica.state.number
        permanent = shards[number].producer_id if number < len(shards) else None
        known = replica.log.producers.get(permanent) if permanent is not None else None
        newest = known.epoch if known is not None else -1
        for batch in append.batches:
            header = batch.header
            if permanent is None or header.producer_id != permanent:
                raise ServiceError(
                    Reason.INTERNAL_TOPIC,
                    f"only the coordinator that owns partition {number} of {replica.state.topic} "
                    "may write to it",
                )
            is_fence = header.attributes & ATTRIBUTE_CONTROL
            if header.producer_epoch > newest and not is_fence:
                raise ServiceError(
                    Reason.INVALID_PRODUCER_EPOCH,
                    f"the shard has no fence batch for epoch {header.producer_epoch} yet",
                )
            if is_fence and header.base_sequence:
                raise ServiceError(
                    Reason.INVALID_REQUEST, "base_sequence: must be 0 in a fence batch"
                )
            newest = max(newest, header.producer_epoch)

    def _checked(
        self,
        replica: Replica,
        append: Append,
        batches: Sequence[IncomingBatch] | None,
        error: BaseException | None,
    ) -> None:
        if error is not None:
            self._end_checks(replica, append, failure_of(error, indeterminate=False))
            return
        assert batches is not None
        append.batches = batches
        if append.named_schemas or (append.topic_id, append.partition) in self._schemas.waiting:
            self._schemas.check(append, partial(self._end_checks, replica, append))
        else:
            self._end_checks(replica, append, None)

    def _end_checks(self, replica: Replica, append: Append, error: ServiceError | None) -> None:
        replica.checking -= 1
        if error is not None:
            complete(append, error)
        elif replica.rewriting or append.topic_id in self._policies.topic_ids:
            self._rewrite(replica, append)
        else:
            self._resume(replica, append, None)

    def _rewrite(self, replica: Replica, append: Append) -> None:
        if append.transactional_id:
            self._admission.prepare(replica, append)
        replica.rewriting += 1
        sent_count = _record_count(append)
        self._policies.rewrite(append, partial(self._rewritten, replica, append, sent_count))

    def _rewritten(
        self, replica: Replica, append: Append, sent_count: int, error: ServiceError | None
    ) -> None:
        replica.rewriting -= 1
        append.dropped_count = sent_count - _record_count(append)
        self._resume(replica, append, error)

    def _resume(self, replica: Replica, append: Append, error: ServiceError | None) -> None:
        """Continue with an append that has waited for its validation or its policies."""
        try:
            if error is not None:
                raise error
            if append.transactional_id:
                self._admission.admit(replica, append)
                return
            replica.check_append(append)  # the partition may have changed during the wait
            self._append(replica, append)
        except Exception as append_error:  # noqa: BLE001 - a bug must fail the request too
            complete(append, failure_of(append_error, indeterminate=True))

    def _append(self, replica: Replica, append: Append) -> None:
        begin_s = self._context.loop_time()
        stages = self.counters.stages
        stages["queue"].observe(begin_s - append.received_at_s)
        replica.append(append)
        stages["append"].observe(self._context.loop_time() - begin_s)


def _record_count(append: Append) -> int:
    return sum(batch.header.record_count for batch in append.batches)


def _with_codec(batches: Sequence[IncomingBatch], codec: int) -> list[IncomingBatch]:
    """Return the batches compressed with ``codec``. Their payloads must already be validated.

    This is slow, so callers run it on a thread.
    """
    return [batch if batch.header.codec == codec else _recoded(batch, codec) for batch in batches]


def _recoded(batch: IncomingBatch, codec: int) -> IncomingBatch:
    data = batch.data
    header = batch.header
    payload = decompress(header.codec, data[header.payload_start :])
    recoded = build_batch(
        compress(codec, payload),
        record_count=header.record_count,
        base_timestamp_ms=header.base_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        attributes=header.attributes & ~CODEC_MASK | codec,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
    )
    return IncomingBatch(recoded, parse_header(recoded))
