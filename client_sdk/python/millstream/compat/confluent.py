"""confluent-kafka's producer, consumer and admin client, implemented with Millstream's SDK.

::

    # from confluent_kafka import Consumer, Producer
    from millstream.compat.confluent import Consumer, Producer

As in confluent-kafka, messages have accessor methods (``msg.value()``), errors are values
(``msg.error()``), and clients take a mapping of Kafka settings. A failed call raises
``KafkaException``. Statistics are not supported.
"""

import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, fields
from enum import StrEnum
from typing import Any, Generic, Self

import millstream
from millstream import MillstreamError, OffsetAndMetadata
from millstream._client.config import SYNONYMS
from millstream._client.value_types import K, V
from millstream._producer.ignored_failures import ignore_failures

TIMESTAMP_NOT_AVAILABLE, TIMESTAMP_CREATE_TIME, TIMESTAMP_LOG_APPEND_TIME = 0, 1, 2
OFFSET_BEGINNING, OFFSET_END, OFFSET_STORED, OFFSET_INVALID = -2, -1, -1000, -1001
_Place = millstream.TopicPartition


class KafkaError:
    """The reason for a failure. ``error.cause`` is the underlying Millstream error."""

    _MSG_TIMED_OUT = -192
    _PARTITION_EOF = -191
    _ALL_BROKERS_DOWN = -187
    _TIMED_OUT = -185
    _QUEUE_FULL = -184
    _STATE = -172
    _AUTHENTICATION = -169
    _KEY_SERIALIZATION = -162
    _VALUE_SERIALIZATION = -161
    _KEY_DESERIALIZATION = -160
    _VALUE_DESERIALIZATION = -159
    _FENCED = -144
    UNKNOWN = -1
    OFFSET_OUT_OF_RANGE = 1
    UNKNOWN_TOPIC_OR_PART = 3
    LEADER_NOT_AVAILABLE = 5
    MSG_SIZE_TOO_LARGE = 10
    UNKNOWN_MEMBER_ID = 25
    TOPIC_AUTHORIZATION_FAILED = 29
    GROUP_AUTHORIZATION_FAILED = 30
    CLUSTER_AUTHORIZATION_FAILED = 31
    TOPIC_ALREADY_EXISTS = 36
    INVALID_REQUEST = 42
    INVALID_TRANSACTION_TIMEOUT = 50
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53

    def __init__(self, cause: MillstreamError) -> None:
        self.cause = cause

    def code(self) -> int:
        """Return Kafka's error code, or UNKNOWN if Kafka has no equivalent."""
        if self.cause.code == "PERMISSION_DENIED":
            kind = getattr(self.cause, "resource_type", None)
            return _DENIAL_CODES.get(kind or "", self.CLUSTER_AUTHORIZATION_FAILED)
        return _CODES.get(self.cause.code, self.UNKNOWN)

    def name(self) -> str:
        """Return Millstream's name for the error."""
        return self.cause.code

    def retriable(self) -> bool:
        """Return True if the same call may succeed later."""
        return self.cause.retriable

    def fatal(self) -> bool:
        """Return True if the client can no longer be used."""
        return self.cause.fatal

    def txn_requires_abort(self) -> bool:
        """Return True if the transaction must be aborted, after which the producer can continue."""
        return self.cause.abortable

    def __str__(self) -> str:
        return str(self.cause)

    def __repr__(self) -> str:
        return f"KafkaError({self.cause})"

    def __eq__(self, other: object) -> bool:
        return self.code() == (other.code() if isinstance(other, KafkaError) else other)

    def __hash__(self) -> int:
        return self.code()

    def str(self) -> "str":
        """Return the error message."""
        return self.cause.message


_CODES = {
    "TIMED_OUT": KafkaError._TIMED_OUT,
    "UNAVAILABLE": KafkaError._ALL_BROKERS_DOWN,
    "BUFFER_FULL": KafkaError._QUEUE_FULL,
    "OFFSET_OUT_OF_RANGE": KafkaError.OFFSET_OUT_OF_RANGE,
    "UNKNOWN_TOPIC": KafkaError.UNKNOWN_TOPIC_OR_PART,
    "UNKNOWN_PARTITION": KafkaError.UNKNOWN_TOPIC_OR_PART,
    "LEADER_NOT_AVAILABLE": KafkaError.LEADER_NOT_AVAILABLE,
    "RECORD_TOO_LARGE": KafkaError.MSG_SIZE_TOO_LARGE,
    "UNKNOWN_MEMBER": KafkaError.UNKNOWN_MEMBER_ID,
    "TOPIC_ALREADY_EXISTS": KafkaError.TOPIC_ALREADY_EXISTS,
    "INVALID_REQUEST": KafkaError.INVALID_REQUEST,
    "UNAUTHENTICATED": KafkaError._AUTHENTICATION,
    "PRODUCER_FENCED": KafkaError._FENCED,
    "INVALID_TRANSACTION_STATE": KafkaError._STATE,
    "INVALID_TRANSACTION_TIMEOUT": KafkaError.INVALID_TRANSACTION_TIMEOUT,
    "_KEY_SERIALIZATION": KafkaError._KEY_SERIALIZATION,
    "_VALUE_SERIALIZATION": KafkaError._VALUE_SERIALIZATION,
    "_KEY_DESERIALIZATION": KafkaError._KEY_DESERIALIZATION,
    "_VALUE_DESERIALIZATION": KafkaError._VALUE_DESERIALIZATION,
}
_DENIAL_CODES = {
    "topic": KafkaError.TOPIC_AUTHORIZATION_FAILED,
    "group": KafkaError.GROUP_AUTHORIZATION_FAILED,
    "transactional_id": KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}


class KafkaException(Exception):
    """Raised when a call fails. Its first argument is the ``KafkaError``."""


class SerializationError(KafkaException):
    """A key or value cannot be serialized or deserialized."""


class _ClientError(KafkaException):
    def __init__(
        self,
        kafka_error: KafkaError,
        exception: Exception | None = None,
        kafka_message: "Message | None" = None,
    ) -> None:
        super().__init__(kafka_error)
        self.exception = exception
        self.kafka_message = kafka_message

    @property
    def code(self) -> int:
        """The code of the ``KafkaError``."""
        return int(self.args[0].code())

    @property
    def name(self) -> str:
        """The name of the ``KafkaError``."""
        return str(self.args[0].name())


class ConsumeError(_ClientError):
    """A poll of a ``DeserializingConsumer`` has failed."""


class ProduceError(_ClientError):
    """A ``SerializingProducer`` cannot send a record."""


class _SerdeError(_ClientError, SerializationError):
    _NAME = ""

    def __init__(
        self, exception: Exception | None = None, kafka_message: "Message | None" = None
    ) -> None:
        cause = MillstreamError(str(exception))
        cause.code = self._NAME
        super().__init__(KafkaError(cause), exception, kafka_message)


class KeySerializationError(_SerdeError, ProduceError):
    """The key's serializer has raised ``exception``."""

    _NAME = "_KEY_SERIALIZATION"


class ValueSerializationError(_SerdeError, ProduceError):
    """The value's serializer has raised ``exception``."""

    _NAME = "_VALUE_SERIALIZATION"


class KeyDeserializationError(_SerdeError, ConsumeError):
    """The key's deserializer has raised ``exception``. ``kafka_message`` has the bytes."""

    _NAME = "_KEY_DESERIALIZATION"


class ValueDeserializationError(_SerdeError, ConsumeError):
    """The value's deserializer has raised ``exception``. ``kafka_message`` has the bytes."""

    _NAME = "_VALUE_DESERIALIZATION"


@contextmanager
def _as_kafka() -> Iterator[None]:
    try:
        yield
    except BufferError:
        raise  # confluent-kafka raises it too
    except MillstreamError as error:
        raise KafkaException(KafkaError(error)) from error


def _settings_of(config: Mapping[str, Any] | None, more: Mapping[str, Any]) -> dict[str, Any]:
    """Merge the settings, and convert ``oauth_cb`` to ``token_callback``."""
    settings = {**(config or {}), **more}
    argument = settings.pop("sasl.oauthbearer.config", None)
    callback = settings.pop("oauth_cb", None)
    if callback is not None:
        # A principal and extensions may follow the token and its expiry.
        settings["token_callback"] = lambda: tuple(callback(argument)[:2])
    return settings


class TopicPartition:
    """A partition of a topic, with an optional offset."""

    def __init__(
        self,
        topic: str,
        partition: int = -1,
        offset: int = OFFSET_INVALID,
        metadata: str | None = None,
    ) -> None:
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.metadata = metadata
        self.error: KafkaError | None = None

    @property
    def place(self) -> _Place:
        """The partition as a ``millstream.TopicPartition``."""
        return _Place(self.topic, self.partition)

    def __repr__(self) -> str:
        return f"TopicPartition({self.topic!r}, {self.partition}, {self.offset})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TopicPartition) and self.place == other.place

    def __hash__(self) -> int:
        return hash(self.place)


class Message:
    """A record that was consumed or produced, or an error."""

    def __init__(self, record: Any, error: KafkaError | None = None) -> None:
        self._record = record
        self._error = error

    def error(self) -> KafkaError | None:
        """Return the error, or None if the message is a valid record."""
        return self._error

    def value(self) -> Any:
        """Return the record's value."""
        return self._field("value")

    def key(self) -> Any:
        """Return the record's key."""
        return self._field("key")

    def headers(self) -> list[tuple[str, bytes | None]] | None:
        """Return the record's headers, or None if it has none."""
        return list(self._field("headers") or ()) or None

    def topic(self) -> Any:
        """Return the name of the topic."""
        return self._field("topic")

    def partition(self) -> Any:
        """Return the partition number."""
        return self._field("partition")

    def offset(self) -> Any:
        """Return the record's offset."""
        return self._field("offset")

    def leader_epoch(self) -> Any:
        """Return the epoch of the leader that appended the record."""
        return self._field("leader_epoch")

    def timestamp(self) -> tuple[int, int]:
        """Return (timestamp type, milliseconds since the Unix epoch)."""
        found = self._field("timestamp_ms")
        return (TIMESTAMP_NOT_AVAILABLE, 0) if found is None else (TIMESTAMP_CREATE_TIME, found)

    def _field(self, name: str) -> Any:
        return getattr(self._record, name, None)

    def __len__(self) -> int:
        return len(self.value() or b"")


class _Sent:
    """A record that was passed to ``produce``, with its partition and offset."""

    def __init__(self, value: Any, key: Any, headers: Any, place: Any) -> None:
        self.value = value.encode() if isinstance(value, str) else value
        self.key = key.encode() if isinstance(key, str) else key
        self.headers = headers.items() if isinstance(headers, Mapping) else headers
        self.topic, self.partition, self.offset = place.topic, place.partition, place.offset
        self.timestamp_ms = place.timestamp_ms


OnDelivery = Callable[[KafkaError | None, Message], object]


class Producer:
    """A producer with the API of ``confluent_kafka.Producer``."""

    def __init__(self, config: Mapping[str, Any] | None = None, /, **more: Any) -> None:
        # librdkafka's default, so that a program's keys keep their partitions.
        self._settings = {"partitioner": "consistent_random", **_settings_of(config, more)}
        self._on_delivery: OnDelivery | None = self._settings.pop("on_delivery", None)
        # By thread: the first exception of a delivery callback that has not been raised yet.
        self._callback_errors: dict[int, Exception] = {}
        with _as_kafka():
            self._client = millstream.Producer.from_config(self._settings)
        # confluent-kafka reports only to callbacks, and its programs retry after a BufferError.
        ignore_failures(self._client)

    def produce(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        partition: int = -1,
        callback: OnDelivery | None = None,
        timestamp: int = 0,
        headers: Any = None,
        on_delivery: OnDelivery | None = None,
    ) -> None:
        """Buffer a record. ``poll`` and ``flush`` call ``on_delivery(error, message)``.

        They raise the first exception of these callbacks, after they have called all of them.
        """
        tell = on_delivery or callback or self._on_delivery

        def delivered(error: MillstreamError | None, place: Any) -> None:
            assert tell is not None
            failure = None if error is None else KafkaError(error)
            try:
                tell(failure, Message(_Sent(value, key, headers, place), failure))
            except Exception as raised:
                if self._callback_errors.setdefault(threading.get_ident(), raised) is not raised:
                    raise  # The client logs it.

        with _as_kafka():
            self._client.produce(
                topic,
                value,
                key,
                None if partition < 0 else partition,
                None if tell is None else delivered,
                timestamp or None,
                headers,
            )

    def poll(self, timeout: float = 0.0) -> int:
        """Call the pending callbacks and return their count. A negative timeout means no limit."""
        count = self._client.poll(timeout if timeout >= 0 else 1e9)
        self._raise_callback_error()
        return count

    def _raise_callback_error(self) -> None:
        """A program may rely on this exception, so as not to commit the input of a lost record."""
        errors = self._callback_errors
        if errors and (error := errors.pop(threading.get_ident(), None)):
            raise error

    def flush(self, timeout: float = -1) -> int:
        """Wait until all records are delivered, and return how many are still pending."""
        with _as_kafka():
            left = self._client.flush(_s(timeout))
        self._raise_callback_error()
        return left

    def purge(self, in_queue: bool = True, in_flight: bool = True, blocking: bool = True) -> None:
        """Drop the records that have not been acknowledged."""
        with _as_kafka():
            self._client.purge(in_queue=in_queue, in_flight=in_flight)

    def init_transactions(self, timeout: float = -1) -> None:
        """Fence earlier producers with this transactional.id.

        With a negative timeout, the limit is default.api.timeout.ms.
        """
        with _as_kafka():
            self._client.init_transactions(_s(timeout))

    def begin_transaction(self) -> None:
        """Open a transaction."""
        with _as_kafka():
            self._client.begin_transaction()

    def send_offsets_to_transaction(
        self, positions: Sequence[TopicPartition], group_metadata: "Consumer", timeout: float = -1
    ) -> None:
        """Commit offsets together with the transaction. Negative offsets are ignored.

        ``group_metadata`` is the result of ``Consumer.consumer_group_metadata``. With a negative
        timeout, the limit is default.api.timeout.ms. A timeout requires an abort.
        """
        if not isinstance(group_metadata, Consumer):
            raise TypeError("group_metadata must be the result of consumer_group_metadata()")
        offsets = {
            position.place: OffsetAndMetadata(position.offset, position.metadata or "")
            for position in positions
            if position.offset >= 0
        }
        with _as_kafka():
            self._client._send_offsets(
                lambda: group_metadata._client._group_offsets(offsets), _s(timeout)
            )

    def commit_transaction(self, timeout: float = -1) -> None:
        """Deliver the transaction's records, and commit it."""
        with _as_kafka():
            self._client.commit_transaction(_s(timeout))

    def abort_transaction(self, timeout: float = -1) -> None:
        """Abort the transaction. As in confluent-kafka, the application rewinds its consumer."""
        with _as_kafka():
            self._client.abort_transaction(_s(timeout))

    def list_topics(self, topic: str | None = None, timeout: float = -1) -> "ClusterMetadata":
        """Return the topics and their partitions."""
        return AdminClient(self._settings).list_topics(topic, timeout)

    def close(self, timeout: float = -1) -> None:
        """Deliver all buffered records, and then disconnect."""
        self._client.close(_s(timeout))
        self._raise_callback_error()

    def __len__(self) -> int:
        return len(self._client)

    def __bool__(self) -> bool:
        return True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


OnRebalance = Callable[["Consumer", list[TopicPartition]], object]


@dataclass
class _Rebalance:
    """The state of a rebalance callback that is running."""

    # The partitions that the group is adding.
    added: set[_Place]
    # The partitions that the callback has assigned, or None if it accepts the group's choice.
    chosen: set[_Place] | None = None


class _Listener:
    """Forwards rebalance events to confluent-kafka-style callbacks."""

    def __init__(self, consumer: "Consumer", functions: Mapping[str, OnRebalance]) -> None:
        self._consumer = consumer
        self._functions = functions

    def _notify(self, name: str, places: Sequence[_Place]) -> None:
        function = self._functions.get(name)
        if function is not None:
            with self._consumer._rebalancing(places if name == "on_assign" else ()):
                function(self._consumer, [TopicPartition(*place) for place in places])

    def on_assign(self, places: Sequence[_Place]) -> None:
        """Call the application's ``on_assign`` callback."""
        self._notify("on_assign", places)

    def on_revoke(self, places: Sequence[_Place]) -> None:
        """Call the application's ``on_revoke`` callback."""
        self._notify("on_revoke", places)

    def on_lost(self, places: Sequence[_Place]) -> None:
        """Report lost partitions to the application."""
        self._notify("on_lost" if "on_lost" in self._functions else "on_revoke", places)


class Consumer:
    """A consumer with the API of ``confluent_kafka.Consumer``."""

    def __init__(self, config: Mapping[str, Any] | None = None, /, **more: Any) -> None:
        self._settings = _settings_of(config, more)
        own = {"auto.offset.reset": "latest", **self._settings}
        self._rebalance: _Rebalance | None = None
        # If this is false, only the offsets passed to `store_offsets` are committed.
        self._stores_offsets = not _is_true(own.pop("enable.auto.offset.store", True))
        is_automatic = _is_true(own.get("enable.auto.commit", True))
        if self._stores_offsets:
            own["enable.auto.commit"] = False
        with _as_kafka():
            self._client = millstream.Consumer.from_config(own)
        # librdkafka needs a group even to follow a log, so such programs expect no commit.
        self._client._keep_latest_uncommitted()
        if self._stores_offsets and is_automatic:
            self._client._commit_stored_offsets_automatically()

    def subscribe(
        self,
        topics: Sequence[str],
        on_assign: OnRebalance | None = None,
        on_revoke: OnRebalance | None = None,
        on_lost: OnRebalance | None = None,
    ) -> None:
        """Subscribe to topics. A name that begins with ^ is a regular expression."""
        given = {"on_assign": on_assign, "on_revoke": on_revoke, "on_lost": on_lost}
        functions = {name: function for name, function in given.items() if function is not None}
        patterns = [f"{name[1:]}.*" for name in topics if name.startswith("^")]
        with _as_kafka():
            self._client.subscribe(
                [name for name in topics if not name.startswith("^")],
                pattern="|".join(patterns) or None,
                listener=_Listener(self, functions) if functions else None,
            )

    def unsubscribe(self) -> None:
        """Remove the subscription."""
        with _as_kafka():
            self._client.unsubscribe()

    def assign(self, partitions: Sequence[TopicPartition]) -> None:
        """Read exactly these partitions, starting at their offsets if those are set.

        In ``on_assign``, the group has already chosen the partitions, and the omitted ones are
        paused.
        """
        self._assign((), partitions)

    def incremental_assign(self, partitions: Sequence[TopicPartition]) -> None:
        """Like ``assign``, but keep the current partitions."""
        rebalance = self._rebalance
        kept = self._client.assignment() if rebalance is None else rebalance.chosen
        self._assign(kept or (), partitions)

    def _assign(self, kept: Iterable[_Place], partitions: Sequence[TopicPartition]) -> None:
        places = [*kept, *(partition.place for partition in partitions)]
        with _as_kafka():
            if (rebalance := self._rebalance) is None:
                self._client.assign(places)
            elif rebalance.added:
                if foreign := set(places) - rebalance.added - self._client.assignment():
                    topic, number = min(foreign)
                    raise millstream.InvalidRequestError(
                        f"the group has not assigned {topic}-{number} to this consumer; "
                        "on_assign can only choose among the partitions that it receives"
                    )
                rebalance.chosen = set(places)
        for partition in partitions:
            if partition.offset != OFFSET_INVALID:
                self.seek(partition)

    def unassign(self) -> None:
        """Remove the manual assignment. In ``on_revoke``, the group removes the partitions."""
        if self._rebalance is None:
            self.unsubscribe()
        else:
            self.assign(())

    def incremental_unassign(self, partitions: Sequence[TopicPartition]) -> None:
        """Like ``unassign``, but only for these partitions."""
        chosen = None if self._rebalance is None else self._rebalance.chosen
        current = self._client.assignment() if chosen is None else chosen
        self._assign(current - {partition.place for partition in partitions}, ())

    @contextmanager
    def _rebalancing(self, added: Iterable[_Place]) -> Iterator[None]:
        """Surround a rebalance callback, and then pause the partitions that it has omitted."""
        rebalance = self._rebalance = _Rebalance(set(added))
        try:
            yield
        finally:
            self._rebalance = None
            if rebalance.chosen is not None and (omitted := rebalance.added - rebalance.chosen):
                self._client.pause(*omitted & self._client.assignment())

    def assignment(self) -> list[TopicPartition]:
        """Return the partitions that are assigned to the consumer."""
        return [TopicPartition(*place) for place in sorted(self._client.assignment())]

    def poll(self, timeout: float | None = None) -> Message | None:
        """Return the next record or error, or None after ``timeout`` seconds."""
        try:
            record = self._client.poll(None if timeout is None else _s(timeout))
        except MillstreamError as error:
            return Message(None, KafkaError(error))
        return None if record is None else Message(record)

    def consume(self, num_messages: int = 1, timeout: float = -1) -> list[Message]:
        """Return up to ``num_messages`` records."""
        with _as_kafka():
            return [Message(record) for record in self._client.consume(num_messages, _s(timeout))]

    def store_offsets(
        self, message: Message | None = None, offsets: Sequence[TopicPartition] | None = None
    ) -> None:
        """Store offsets for the next commit. Requires enable.auto.offset.store=false.

        The offset of a partition that the consumer does not have is ignored.
        """
        if not self._stores_offsets:
            text = "store_offsets() needs enable.auto.offset.store=false"
            raise KafkaException(KafkaError(millstream.InvalidRequestError(text)))
        for position in _given_offsets(message, offsets):
            self._client._store_offset(position.place, position.offset)

    def commit(
        self,
        message: Message | None = None,
        offsets: Sequence[TopicPartition] | None = None,
        asynchronous: bool = True,
    ) -> list[TopicPartition] | None:
        """Commit a message, offsets, or everything that was read or stored.

        Unlike in confluent-kafka, a commit lowers an offset only after a ``seek`` to it.
        """
        given = _given_offsets(message, offsets)
        wanted: Mapping[_Place, int | OffsetAndMetadata] | None = None
        if message is not None or offsets is not None:
            wanted = {
                position.place: OffsetAndMetadata(position.offset, position.metadata or "")
                for position in given
            }
        elif self._stores_offsets:
            wanted = self._client._stored_offsets()
        with _as_kafka():
            self._client.commit(wanted, asynchronous=asynchronous)
        return None if asynchronous else given

    def committed(
        self, partitions: Sequence[TopicPartition], timeout: float = -1
    ) -> list[TopicPartition]:
        """Return the committed offsets."""
        places = [partition.place for partition in partitions]
        with _as_kafka():
            found = self._client.committed_offsets(places, timeout_ms=_ms(timeout))
        return [
            TopicPartition(*place)
            if commit is None
            else TopicPartition(*place, commit.offset, commit.metadata)
            for place, commit in found.items()
        ]

    def consumer_group_metadata(self) -> Self:
        """Return the argument for ``Producer.send_offsets_to_transaction``."""
        return self

    def position(self, partitions: Sequence[TopicPartition]) -> list[TopicPartition]:
        """Return the offset of the next record to be read from each partition."""
        with _as_kafka():
            return [
                TopicPartition(*partition.place, self._client.position(partition.place))
                for partition in partitions
            ]

    def seek(self, partition: TopicPartition) -> None:
        """Continue reading at the offset of ``partition``."""
        client, place = self._client, partition.place
        with _as_kafka():
            if partition.offset == OFFSET_BEGINNING:
                client.seek_to_beginning(place)
            elif partition.offset == OFFSET_END:
                client.seek_to_end(place)
            elif partition.offset == OFFSET_STORED:
                client.seek_to_committed(place)
            else:
                client.seek(place, partition.offset)

    def pause(self, partitions: Sequence[TopicPartition]) -> None:
        """Stop returning records from these partitions."""
        with _as_kafka():
            self._client.pause(*(partition.place for partition in partitions))

    def resume(self, partitions: Sequence[TopicPartition]) -> None:
        """Resume returning records from these partitions."""
        with _as_kafka():
            self._client.resume(*(partition.place for partition in partitions))

    def get_watermark_offsets(
        self, partition: TopicPartition, timeout: float = -1, cached: bool = False
    ) -> tuple[int, int]:
        """Return a partition's log start offset and high watermark."""
        place, limit = partition.place, _ms(timeout)
        with _as_kafka():
            first = self._client.beginning_offsets([place], timeout_ms=limit)[place]
            return first, self._client.end_offsets([place], timeout_ms=limit)[place]

    def offsets_for_times(
        self, partitions: Sequence[TopicPartition], timeout: float = -1
    ) -> list[TopicPartition]:
        """Look up offsets by timestamp. Pass each timestamp in the partition's ``offset``."""
        times = {partition.place: partition.offset for partition in partitions}
        with _as_kafka():
            found = self._client.offsets_for_times(times, timeout_ms=_ms(timeout))
        return [
            TopicPartition(*place, OFFSET_END if commit is None else commit.offset)
            for place, commit in found.items()
        ]

    def list_topics(self, topic: str | None = None, timeout: float = -1) -> "ClusterMetadata":
        """Return the topics and their partitions."""
        return AdminClient(self._settings).list_topics(topic, timeout)

    def close(self) -> None:
        """Commit the processed records, leave the group, and disconnect. Unlike in confluent-kafka,
        the last message is processed only after another ``poll`` or a ``commit``."""
        self._client.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: Any) -> None:
        self._client.__exit__(*exception)


class MessageField(StrEnum):
    """The part of a record that a serializer receives. It equals confluent-kafka's own member."""

    NONE = "none"
    KEY = "key"
    VALUE = "value"


@dataclass
class SerializationContext:
    """The second argument of a serializer or deserializer."""

    topic: str
    field: MessageField
    headers: Any = None


Serde = Callable[[Any, Any], Any]


def _take_serdes(settings: dict[str, Any], kind: str) -> tuple[Serde | None, Serde | None]:
    """Remove and return the key's and the value's serializer or deserializer."""
    for name in (f"key.{kind}", f"value.{kind}"):
        if f"{name}.builder" in settings:
            raise ValueError(f"{name}.builder is not supported; pass the {kind} as {name} instead")
    return settings.pop(f"key.{kind}", None), settings.pop(f"value.{kind}", None)


def _apply(
    serde: Serde | None,
    item: Any,
    context: SerializationContext,
    error: type[_SerdeError],
    message: Message | None = None,
) -> Any:
    try:
        return item if serde is None else serde(item, context)
    except Exception as raised:
        raise error(raised, message) from raised


class SerializingProducer(Producer, Generic[K, V]):
    """A producer with the API of ``confluent_kafka.SerializingProducer``.

    The settings ``key.serializer`` and ``value.serializer`` are functions of an object and a
    ``SerializationContext``, such as confluent-kafka's ``AvroSerializer``.
    """

    def __init__(self, conf: Mapping[str, Any]) -> None:
        settings = dict(conf)
        self._for_key, self._for_value = _take_serdes(settings, "serializer")
        self._is_closed = False
        super().__init__(settings)

    def produce(  # type: ignore[override]
        self,
        topic: str,
        key: K | None = None,
        value: V | None = None,
        partition: int = -1,
        on_delivery: OnDelivery | None = None,
        timestamp: int = 0,
        headers: Any = None,
    ) -> None:
        """Serialize and buffer a record. Unlike in ``Producer``, the key precedes the value.

        Raises KeySerializationError or ValueSerializationError.
        """
        # A serializer may register a schema, so these checks come first.
        if self._is_closed:
            raise RuntimeError("Producer has been closed")
        if not isinstance(topic, str):
            raise TypeError(f"topic must be a str, not {type(topic).__name__}")
        context = SerializationContext(topic, MessageField.KEY, headers)
        key = _apply(self._for_key, key, context, KeySerializationError)
        context.field = MessageField.VALUE
        value = _apply(self._for_value, value, context, ValueSerializationError)
        super().produce(topic, value, key, partition, on_delivery, timestamp, headers)

    def close(self, timeout: float = -1) -> None:
        """Deliver all buffered records, and then disconnect."""
        self._is_closed = True
        super().close(timeout)


class DeserializedMessage(Message, Generic[K, V]):
    """A record whose key and value are the results of deserializers."""

    def __init__(self, record: Any, key: K | None, value: V | None) -> None:
        super().__init__(record)
        self._key, self._value = key, value

    def deserialized_key(self) -> K | None:
        """Return the record's key."""
        return self._key

    def deserialized_value(self) -> V | None:
        """Return the record's value."""
        return self._value

    key, value = deserialized_key, deserialized_value

    def __len__(self) -> int:
        return len(self._field("value") or b"")


class DeserializingConsumer(Consumer, Generic[K, V]):
    """A consumer with the API of ``confluent_kafka.DeserializingConsumer``.

    The settings ``key.deserializer`` and ``value.deserializer`` are functions of bytes or None and
    a ``SerializationContext``, such as confluent-kafka's ``AvroDeserializer``.
    """

    def __init__(self, conf: Mapping[str, Any]) -> None:
        settings = dict(conf)
        self._for_key, self._for_value = _take_serdes(settings, "deserializer")
        super().__init__(settings)

    def poll(self, timeout: float | None = -1) -> DeserializedMessage[K, V] | None:
        """Return the next record, or None after ``timeout`` seconds. Raises ConsumeError.

        As in confluent-kafka, the next poll after a deserializer's failure continues with the next
        record.
        """
        message = super().poll(timeout)
        if message is None:
            return None
        if (error := message.error()) is not None:
            raise ConsumeError(error, kafka_message=message) from error.cause
        context = SerializationContext(message.topic(), MessageField.KEY, message.headers())
        key = _apply(self._for_key, message.key(), context, KeyDeserializationError, message)
        context.field = MessageField.VALUE
        value = _apply(
            self._for_value, message.value(), context, ValueDeserializationError, message
        )
        return DeserializedMessage(message._record, key, value)

    def consume(self, num_messages: int = 1, timeout: float = -1) -> list[Message]:
        """Raise NotImplementedError, as confluent-kafka does."""
        raise NotImplementedError("a DeserializingConsumer has no consume(); call poll() instead")


def _is_true(setting: object) -> bool:
    return str(setting).lower() != "false"


def _given_offsets(
    message: Message | None, offsets: Sequence[TopicPartition] | None
) -> list[TopicPartition]:
    if message is None:
        # The partitions of a rebalance callback have no offsets.
        return [position for position in offsets or () if position.offset >= 0]
    return [TopicPartition(message.topic(), message.partition(), message.offset() + 1)]


def _s(timeout: float) -> float | None:
    return None if timeout < 0 else timeout


def _ms(timeout: float) -> int | None:
    return None if timeout < 0 else int(timeout * 1000)


class PartitionMetadata:
    """A partition in ``list_topics``."""

    def __init__(self, info: millstream.PartitionInfo) -> None:
        self.id = info.partition
        self.leader = -1 if info.leader_id is None else info.leader_id
        self.replicas = list(info.replica_ids)
        self.isrs = list(info.in_sync_replica_ids)
        self.error: KafkaError | None = None


class TopicMetadata:
    """A topic in ``list_topics``."""

    def __init__(self, info: millstream.TopicInfo) -> None:
        self.topic = info.name
        self.partitions = {
            partition.partition: PartitionMetadata(partition) for partition in info.partitions
        }
        self.error: KafkaError | None = None


class BrokerMetadata:
    """A broker in ``list_topics``."""

    def __init__(self, info: millstream.NodeInfo) -> None:
        self.id, self.host, self.port = info.node_id, info.host, info.port


class ClusterMetadata:
    """The result of ``list_topics``."""

    def __init__(
        self, cluster: millstream.ClusterDescription, topics: Iterable[millstream.TopicInfo]
    ) -> None:
        self.cluster_id = cluster.cluster_id
        self.controller_id = -1 if cluster.controller_id is None else cluster.controller_id
        self.brokers = {
            node.node_id: BrokerMetadata(node) for node in cluster.nodes if node.is_broker
        }
        self.topics = {topic.name: TopicMetadata(topic) for topic in topics}


class NewTopic:
    """A topic to create."""

    def __init__(
        self,
        topic: str,
        num_partitions: int = -1,
        replication_factor: int = -1,
        config: Mapping[str, str] | None = None,
    ) -> None:
        self.topic = topic
        self.num_partitions = num_partitions
        self.replication_factor = replication_factor
        self.config = dict(config or {})


class AdminClient:
    """An admin client with the topic methods of ``confluent_kafka.admin.AdminClient``.

    For all other operations, use ``millstream.Admin``.
    """

    def __init__(self, config: Mapping[str, Any] | None = None, /, **more: Any) -> None:
        known = {field.name for field in fields(millstream.AdminConfig)}
        known |= {other for other, name in SYNONYMS.items() if name in known}
        given = _settings_of(config, more)
        # The settings of a producer or consumer are accepted too.
        self._config = {
            name: value for name, value in given.items() if name.replace(".", "_") in known
        }

    @contextmanager
    def _admin(self, timeout: float = -1) -> Iterator[millstream.Admin]:
        limit = {} if timeout < 0 else {"default.api.timeout.ms": max(1, int(timeout * 1000))}
        with _as_kafka(), millstream.Admin.from_config({**self._config, **limit}) as admin:
            yield admin

    def list_topics(self, topic: str | None = None, timeout: float = -1) -> ClusterMetadata:
        """Return the topics and their partitions."""
        with self._admin(timeout) as admin:
            topics = admin.list_topics() if topic is None else admin.describe_topics([topic])
            return ClusterMetadata(admin.describe_cluster(), topics)

    def create_topics(
        self, new_topics: Sequence[NewTopic], *, validate_only: bool = False, **_: Any
    ) -> "dict[str, Future[None]]":
        """Create topics, and return a completed future for each."""

        def create(admin: millstream.Admin, new_topic: NewTopic) -> None:
            partitions, replicas = (
                max(0, new_topic.num_partitions),
                max(0, new_topic.replication_factor),
            )
            wanted = millstream.NewTopic(new_topic.topic, partitions, replicas, new_topic.config)
            admin.create_topics([wanted], validate_only=validate_only)

        return self._each({new_topic.topic: new_topic for new_topic in new_topics}, create)

    def delete_topics(self, topics: Sequence[str], **_: Any) -> "dict[str, Future[None]]":
        """Delete topics, and return a completed future for each."""
        return self._each(
            {name: name for name in topics}, lambda admin, name: admin.delete_topics([name])
        )

    def _each(
        self, items: Mapping[str, Any], function: Callable[[millstream.Admin, Any], object]
    ) -> "dict[str, Future[None]]":
        made: dict[str, Future[None]] = {}
        with self._admin() as admin:
            for name, item in items.items():
                future = made[name] = Future()
                try:
                    function(admin, item)
                except MillstreamError as error:
                    future.set_exception(KafkaException(KafkaError(error)))
                else:
                    future.set_result(None)
        return made
