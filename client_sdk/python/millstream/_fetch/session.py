"""The state of a fetch stream: its partitions, and the broker's credit in bytes.

``outstanding`` is the number of bytes that the broker may still push. ``held`` is the number that
it has pushed and the consumer has not consumed yet. Together they never exceed the window. Bytes
that are consumed or dropped are granted again. A single batch that is larger than the credit makes
``outstanding`` negative until it is consumed.

The broker and the consumer both count each batch with its tag and length, as in the broker's
segment file. This module does no I/O.
"""

from dataclasses import dataclass

from millstream.v1 import broker_service_pb2

PartitionKey = tuple[bytes, int]

# The largest batch that a broker accepts. If less than this is outstanding and nothing is held, all
# credit is granted immediately: the broker may then push even an oversized batch.
_BATCH_BYTES_MAX = 8 * 1024 * 1024


def isolation_level(*, read_committed: bool) -> "broker_service_pb2.IsolationLevel.ValueType":
    """Return the value for a request. Brokers use read_committed if it is unspecified."""
    if read_committed:
        return broker_service_pb2.ISOLATION_LEVEL_UNSPECIFIED
    return broker_service_pb2.ISOLATION_LEVEL_READ_UNCOMMITTED


@dataclass(frozen=True, slots=True)
class FetchLimits:
    """How much a broker may send to a consumer."""

    # Bytes from one broker that may be in transit or in our buffers (fetch.max.bytes).
    window_bytes: int = 16 * 1024 * 1024
    # Maximum bytes of one partition in a message (max.partition.fetch.bytes).
    partition_bytes_max: int = 1024 * 1024
    # The broker waits until this many bytes are available (fetch.min.bytes).
    bytes_min: int = 1
    # The longest time that the broker waits for them (fetch.max.wait.ms).
    wait_ms_max: int = 500
    # The client's rack, or empty if it is unknown (client.rack).
    rack: str = ""
    # False if the broker also sends open and aborted transactions (isolation.level).
    read_committed: bool = True


class FetchSession:
    """The stream to one broker: partitions to add and remove, credit to grant."""

    def __init__(self, node_id: int, limits: FetchLimits) -> None:
        self.node_id = node_id
        self.limits = limits
        # The id of the open stream, or None if it is closed.
        self.stream_id: int | None = None
        # The address to which the owner has opened the last stream.
        self.address = ""
        # Bytes granted and not pushed yet.
        self.outstanding = 0
        # Bytes pushed and not consumed yet. They still count after the stream breaks.
        self.held = 0
        # Partitions of the stream, each with the token of its last position.
        self.tokens: dict[PartitionKey, int] = {}
        self._positions: dict[PartitionKey, broker_service_pb2.FetchPosition] = {}
        self._removals: dict[PartitionKey, None] = {}
        self._settings_sent = False

    @property
    def is_open(self) -> bool:
        """True between ``opened`` and ``broken``."""
        return self.stream_id is not None

    def opened(self, stream_id: int) -> None:
        """Start a new stream, which has no partitions and no credit yet."""
        self.stream_id = stream_id
        self.outstanding = 0
        self._settings_sent = False
        self._removals.clear()

    def broken(self) -> None:
        """Drop the partitions and the credit of a stream that broke."""
        self.stream_id = None
        self.outstanding = 0
        self.tokens.clear()
        self._positions.clear()
        self._removals.clear()

    def add(
        self,
        key: PartitionKey,
        token: int,
        offset: int,
        last_epoch: int | None,
        leader_epoch: int | None,
    ) -> None:
        """Fetch a partition from a position, even if the stream already has the partition."""
        self.tokens[key] = token
        self._removals.pop(key, None)
        self._positions[key] = broker_service_pb2.FetchPosition(
            topic_id=key[0],
            partition=key[1],
            token=token,
            offset=offset,
            last_epoch=last_epoch,
            leader_epoch=leader_epoch,
        )

    def remove(self, key: PartitionKey) -> None:
        """Stop fetching a partition. Pushes in flight are recognized by their token and dropped."""
        if self.tokens.pop(key, None) is None:
            return
        self._positions.pop(key, None)
        if self.is_open:
            self._removals[key] = None

    def forget(self, key: PartitionKey) -> None:
        """Forget a partition that the broker has stopped sending after an error."""
        self.tokens.pop(key, None)
        self._positions.pop(key, None)

    def received(self, size: int) -> None:
        """Record a push of ``size`` bytes. It uses credit until ``released`` is called."""
        self.outstanding -= size
        self.held += size

    def released(self, size: int) -> None:
        """Record that held bytes were consumed or dropped."""
        if size > self.held:
            raise AssertionError(f"released {size} of {self.held} bytes")
        self.held -= size

    def take_request(self) -> broker_service_pb2.FetchRequest | None:
        """Return the request to send now, or None."""
        if not self.is_open:
            return None
        grant = self.due_grant()
        if not (grant or self._positions or self._removals):
            return None
        request = broker_service_pb2.FetchRequest(
            positions=self._positions.values(),
            removals=[
                broker_service_pb2.FetchRemoval(topic_id=topic_id, partition=partition)
                for topic_id, partition in self._removals
            ],
            credit_bytes=grant,
        )
        if not self._settings_sent:
            self._settings_sent = True
            limits = self.limits
            request.settings.CopyFrom(
                broker_service_pb2.FetchSettings(
                    max_partition_bytes=limits.partition_bytes_max,
                    min_bytes=limits.bytes_min,
                    max_wait_ms=limits.wait_ms_max,
                    rack=limits.rack,
                    isolation_level=isolation_level(read_committed=limits.read_committed),
                )
            )
        self._positions.clear()
        self._removals.clear()
        self.outstanding += grant
        return request

    def due_grant(self) -> int:
        """Return the credit that the next request grants, which is 0 if none is due."""
        free = self.limits.window_bytes - self.outstanding - self.held
        if free <= 0:
            return 0
        # Do not grant small amounts: each message costs the broker as much as a push.
        due = free * 4 >= self.limits.window_bytes
        if not self.held and self.outstanding < _BATCH_BYTES_MAX:
            due = True
        return free if due or self._positions else 0
