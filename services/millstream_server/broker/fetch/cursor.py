"""One partition as one `Fetch` stream reads it."""

from typing import Protocol

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.broker.fetch.fetch_wire import encode_entry, progress_header
from millstream_server.broker.replicas.conversions import Conversions
from millstream_server.broker.replicas.push_queue import PushedPartition
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.runs import Run

_NO_STOP = (1 << 63) - 1


class CursorOwner(Protocol):
    """The stream that reads."""

    def notify(self, cursor: "Cursor") -> None:
        """The partition's high watermark or log start moved."""

    def fail(self, cursor: "Cursor", refusal: ServiceError) -> None:
        """The partition cannot be read here any more."""


class Cursor(PushedPartition):
    """A position, and where to stop."""

    __slots__ = ("_conversions", "nearest_replica_id", "offset", "owner", "stop_offset", "token")

    def __init__(
        self,
        replica: Replica,
        position: pb.FetchPosition,
        owner: CursorOwner,
        conversions: Conversions,
        nearest_replica_id: int | None = None,
    ) -> None:
        """``nearest_replica_id``: another replica that the client may read from, sent with the
        first push."""
        super().__init__((position.topic_id, position.partition), replica)
        self.owner = owner
        self._conversions = conversions
        self.token = position.token
        self.offset = position.offset
        self.stop_offset = position.stop_offset if position.HasField("stop_offset") else _NO_STOP
        self.nearest_replica_id = nearest_replica_id

    def moved(self) -> None:
        """See ``Reader``."""
        self.owner.notify(self)

    def lost(self, refusal: ServiceError) -> None:
        """See ``Reader``."""
        self.owner.fail(self, refusal)

    @property
    def end_offset(self) -> int:
        """Offset at which reading must end for now: high watermark, or stop."""
        return min(self.replica.state.high_watermark, self.stop_offset)

    @property
    def has_records(self) -> bool:
        """True if there is something to read now."""
        return self.offset < self.end_offset

    @property
    def pushed(self) -> bool:
        """True once anything was sent for this position."""
        return self.sent_watermark >= 0

    @property
    def at_stop(self) -> bool:
        """True if nothing will ever be pushed again for this position."""
        return self.offset >= self.stop_offset

    @property
    def read_offset(self) -> int:
        """See ``PushedPartition``."""
        return self.offset

    def read(self, offset: int, bytes_max: int) -> Run:
        """See ``PushedPartition``."""
        return self._columnar(self._stored(offset, bytes_max), bytes_max)

    def read_at_once(self, offset: int, bytes_max: int) -> Run | None:
        """See ``PushedPartition``."""
        run = self._stored(offset, bytes_max)
        if run.has_kafka and not self._conversions.is_quick(self.replica, run):
            return None
        return self._columnar(run, bytes_max)

    def _columnar(self, run: Run, bytes_max: int) -> Run:
        if not run.has_kafka:
            return run
        return self._conversions.for_grpc(self.replica, run, bytes_max, self.stop_offset)

    def _stored(self, offset: int, bytes_max: int) -> Run:
        return self.replica.read(offset, bytes_max, self.stop_offset, verified=not self.trusted)

    def readable_bytes(self) -> int:
        """About how many bytes may be read now, by the mean size of the log's records."""
        if self.loaded is not None:
            return len(self.loaded.data)
        return self.replica.bytes_from(self.offset, self.end_offset)

    def advance(self, run: Run) -> tuple[bytes, ...]:
        """The run is sent: move on; returns its entry."""
        counters, size = self.replica.counters, len(run.data)
        counters.records_out += run.next_offset - max(self.offset, run.first_offset)
        counters.bytes_out += size
        self.offset = run.next_offset
        return encode_entry(
            self._header(run.has_append_time(self.replica.settings), size), run.data
        )

    def progress(self) -> tuple[bytes, ...]:
        """An entry with high watermark and log start alone."""
        return encode_entry(self._header(self.replica.settings.log_append_time))

    def _header(self, log_append_time: bool, cost_bytes: int = 0) -> bytes:
        """``cost_bytes``: the credit that the batches after it cost."""
        state = self.replica.state
        nearest = None if self.pushed else self.nearest_replica_id
        high_watermark, log_start_offset = self.tell_progress()
        return progress_header(
            *self.key,
            self.token,
            high_watermark=high_watermark,
            log_start_offset=log_start_offset,
            leader_epoch=state.leader_epoch,
            log_append_time=log_append_time,
            nearest_replica_id=nearest,
            cost_bytes=cost_bytes,
        )
