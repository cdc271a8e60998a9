"""The parts that both producers share: accumulator, sender, and serialisers.

The producers add threads or tasks, locks and waiting.
"""

from typing import Any

from millstream._client.clock import Clock
from millstream._client.cluster import ClusterCache
from millstream._client.config import ProducerConfig
from millstream._client.moments import Time
from millstream._client.retry import Random
from millstream._errors import (
    BufferFullError,
    InvalidTransactionStateError,
    MillstreamError,
    UnsupportedCodecError,
)
from millstream._producer.accumulator import Accumulator
from millstream._producer.batch import DeliveryCallback
from millstream._producer.intake import Append, BatchSlot, HeadersInput, RecordIntake
from millstream._producer.sender import BatchSender
from millstream._typed.topic import Topic
from millstream.record import CODEC_NUMBERS
from millstream.record import UnsupportedCodecError as CodecError
from millstream.record.compression import require_codec
from millstream.v1 import broker_service_pb2

_WIRE_ACKS = {
    0: broker_service_pb2.ACKS_NONE,
    1: broker_service_pb2.ACKS_LEADER,
    -1: broker_service_pb2.ACKS_ALL,
}
_TICK_MS_MIN, _TICK_MS_MAX = 10, 1_000


class ProducerCore:
    """Accumulator and sender of one producer, and values derived from its configuration."""

    def __init__(
        self, config: ProducerConfig, cluster: ClusterCache, clock: Clock, random: Random
    ) -> None:
        try:
            require_codec(CODEC_NUMBERS[config.compression_type])
        except CodecError as error:
            raise UnsupportedCodecError(str(error)) from None
        self.config = config
        self.clock, self.random = clock, random
        self.accumulator = Accumulator(config, clock, random)
        self.sender = BatchSender(config, self.accumulator, cluster, random)
        self.unreported = self.sender.unreported
        self.acks = int(_WIRE_ACKS[config.acks])
        self.codec = CODEC_NUMBERS[config.compression_type]
        # The broker times out slightly before the client, so that the client learns the reason.
        self.wait_ms = max(1, config.request_timeout_ms * 9 // 10)
        # How often to check timeouts while records wait.
        shortest_ms = min(config.delivery_timeout_ms, config.request_timeout_ms)
        self.timeout_check_ms = max(_TICK_MS_MIN, min(_TICK_MS_MAX, shortest_ms // 10))
        self._use_intake()
        self.accumulator.on_renewed = self._use_intake

    def _use_intake(self) -> None:
        while True:
            intake = self.accumulator.intake
            self.append: Append = self._appender(intake)
            # Without the serializers.
            self.append_bytes: Append = intake.append
            if self.accumulator.intake is intake:  # not replaced meanwhile
                return

    def _appender(self, intake: RecordIntake) -> Append:
        """Return the function that appends a record.

        Without serializers, it is the intake's method.
        """
        append = intake.append
        for_key, for_value = self.config.key_serializer, self.config.value_serializer
        if for_key is None and for_value is None:
            return append

        def serialize_and_append(
            topic: Any,
            value: Any = None,
            key: Any = None,
            headers: HeadersInput = None,
            partition: int | None = None,
            timestamp_ms: Time | None = None,
            on_delivery: DeliveryCallback | None = None,
        ) -> BatchSlot | None:
            if type(topic) is not str and isinstance(topic, Topic):
                return None  # It encodes its own values.
            return append(
                topic,
                value if for_value is None else for_value(value),
                key if for_key is None else for_key(key),
                headers,
                partition,
                timestamp_ms,
                on_delivery,
            )

        return serialize_and_append

    def serialize_many(self, values: Any, keys: Any) -> tuple[Any, Any]:
        """Serialise the values and keys of a ``send_many``."""
        for_key, for_value = self.config.key_serializer, self.config.value_serializer
        # With ``map``, a serializer's StopIteration would silently drop the remaining records.
        if for_value is not None:
            values = [for_value(value) for value in values]
        if for_key is not None and keys is not None:
            keys = [for_key(key) for key in keys]
        return values, keys

    @property
    def transaction_number(self) -> int:
        """The number of transactions that have begun."""
        transaction = self.sender.transaction
        return 0 if transaction is None else transaction.number

    def check_same_transaction(self, number: int) -> None:
        """Reject a send that has waited since an earlier transaction. That one's input may be
        processed again, so its output must not become part of another transaction."""
        if number != self.transaction_number:
            raise InvalidTransactionStateError("the transaction ended while the send was waiting")

    def throttled(self) -> MillstreamError | None:
        """Return the quota that a broker has recently reported as exceeded."""
        return self.sender.throttled(self.clock.monotonic_ms())

    def buffer_full(self) -> BufferFullError:
        """Return the error that a send raises when buffer.memory is exhausted."""
        text = (
            f"the buffer is full: {self.accumulator.buffered} bytes are unacknowledged, and "
            f"buffer.memory is {self.config.buffer_memory}"
        )
        if (quota := self.throttled()) is None:
            return BufferFullError(text)
        return BufferFullError(f"{text}; {quota.message}", details=quota.details)
