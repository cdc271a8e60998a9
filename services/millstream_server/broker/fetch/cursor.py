"""The position of one `Fetch` stream in one partition."""

from typing import Protocol

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.broker.fetch.fetch_wire import encode_entry, progress_header
from millstream_server.broker.pushing.push_queue import PushedPartition
from millstream_server.broker.replicas.reader import NO_STOP, Reader
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.resources.runs import has_append_time
from millstream_server.broker.state.isolation import READ_COMMITTED, Isolation
from millstream_server.storage.model.run import BatchRun


class CursorOwner(Protocol):
    """The stream that a cursor belongs to."""

    def notify(self, cursor: "Cursor") -> None:
        """The partition's high watermark or log start moved."""

    def fail(self, cursor: "Cursor", error: ServiceError) -> None:
        """The partition can no longer be read on this broker."""


class Cursor(PushedPartition):
    """The next offset to push, and the offset at which to stop."""

    __slots__ = (
        "_isolation",
        "_reader",
        "nearest_replica_id",
        "offset",
        "owner",
        "stop_offset",
        "token",
    )

    def __init__(
        self,
        replica: Replica,
        position: pb.FetchPosition,
        owner: CursorOwner,
        reader: Reader,
        isolation: Isolation,
        nearest_replica_id: int | None = None,
    ) -> None:
        """``nearest_replica_id``: another replica that the client may read from, sent with the
        first push."""
        super().__init__((position.topic_id, position.partition), replica)
        self.owner = owner
        self._reader = reader
        self._isolation = isolation
        self.token = position.token
        self.offset = position.offset
        self.stop_offset = position.stop_offset if position.HasField("stop_offset") else NO_STOP
        self.nearest_replica_id = nearest_replica_id

    def moved(self) -> None:
        """Notify the stream that the partition's offsets changed."""
        self.owner.notify(self)

    def lost(self, error: ServiceError) -> None:
        """Notify the stream that the partition can no longer be read."""
        self.owner.fail(self, error)

    @property
    def has_records(self) -> bool:
        """True if there is something to read now."""
        end_offset = self._reader.end_offset(self.replica, self._isolation)
        return self.offset < min(end_offset, self.stop_offset)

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
        """The offset of the next read."""
        return self.offset

    def read_newest(self, bytes_max: int) -> BatchRun | None:
        """Return all records that the peer lacks, if they are in memory and ready to be sent."""
        replica = self.replica
        end_offset = self._reader.end_offset(replica, self._isolation)
        if end_offset > self.stop_offset or replica.settings.was_retyped:
            return None
        run = replica.log.read_recent(self.offset, bytes_max, end_offset)
        if run is None or run.next_offset != end_offset or run.has_kafka:
            return None
        # This is ``Reader.aborted``, without the cost of one more call.
        log = replica.log
        if self._isolation is READ_COMMITTED and (
            log.aborted_between(self.offset, end_offset)
            or self.offset < log.evicted_end
            or self.offset < log.start_offset
        ):
            return None
        return run

    def read(self, offset: int, bytes_max: int) -> BatchRun:
        """Read batches, and convert those of Kafka producers. Any thread."""
        reader = self._reader
        replica = self.replica
        stop_offset = self.stop_offset
        run = reader.read(
            replica, self._isolation, offset, bytes_max, stop_offset, verified=not self.trusted
        )
        return reader.to_columnar(replica, run, bytes_max, stop_offset) if run.has_kafka else run

    def read_at_once(self, offset: int, bytes_max: int) -> BatchRun | None:
        """Like ``read``, but return None if the conversion is too slow for the event loop."""
        reader = self._reader
        replica = self.replica
        stop_offset = self.stop_offset
        run = reader.read(
            replica, self._isolation, offset, bytes_max, stop_offset, verified=not self.trusted
        )
        if not run.has_kafka:
            return run
        if not reader.converts_quickly(replica, run):
            return None
        return reader.to_columnar(replica, run, bytes_max, stop_offset)

    def prepare(self) -> bool:
        """Return False if the next read would wait for the archive, and begin its download."""
        return self._reader.prepare(self.replica, self.offset)

    def readable_bytes(self) -> int:
        """Estimate how many bytes the client may read now."""
        if self.loaded is not None:
            return len(self.loaded.data)
        return self._reader.readable_bytes(
            self.replica, self._isolation, self.offset, self.stop_offset
        )

    def advance(self, run: BatchRun) -> tuple[bytes, ...]:
        """Move past a run that is being sent, and return its entry."""
        counters = self.replica.counters
        size = len(run.data)
        counters.records_out += run.next_offset - max(self.offset, run.first_offset)
        counters.bytes_out += size
        self.offset = run.next_offset
        return encode_entry(
            self._header(has_append_time(run, self.replica.settings), size), run.data
        )

    def progress(self) -> tuple[bytes, ...]:
        """Return an entry with only the partition's offsets."""
        return encode_entry(self._header(self.replica.settings.log_append_time))

    def _header(self, log_append_time: bool, cost_bytes: int = 0) -> bytes:
        """Encode an entry's header. ``cost_bytes`` is the credit that its batches cost."""
        state = self.replica.state
        nearest = self.nearest_replica_id
        self.nearest_replica_id = None
        high_watermark, log_start_offset = self.take_progress()
        stable_offset = self.replica.last_stable_offset
        return progress_header(
            *self.key,
            self.token,
            high_watermark=high_watermark,
            last_stable_offset=None if stable_offset == high_watermark else stable_offset,
            log_start_offset=log_start_offset,
            leader_epoch=state.leader_epoch,
            log_append_time=log_append_time,
            nearest_replica_id=nearest,
            cost_bytes=cost_bytes,
        )
