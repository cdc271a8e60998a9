"""The handlers and rows of `SealedCopyService`, with which a leader serves its sealed files."""

from contextlib import closing
from functools import partial
from math import ceil

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import sealed_copy_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.unsealed import copyable_segment
from millstream_server.broker.replication.reassignment_throttle import ReassignmentThrottle
from millstream_server.broker.replication.transfers import Lane
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.storage.segment.sealed_segment import SealedSegment

# New records share the connection, and the follower's disk, with one such piece of each copy.
_PIECE_BYTES = 512 * 1024


class SealedCopyServicer:
    """Serves the followers of this broker's partitions."""

    def __init__(self, replicas: Replicas, throttle: ReassignmentThrottle) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._throttle = throttle

    async def find(
        self, request: pb.FindSealedSegmentRequest, caller: Caller
    ) -> pb.FindSealedSegmentResponse:
        """Describe the segment that contains an offset."""
        replica = self._led(request.place)
        context = self._context
        offset = request.place.offset
        response = pb.FindSealedSegmentResponse(
            is_sealing=replica.settings.sealing
            and not context.sealing.backlog.stuck_reason
            and offset >= replica.log.segments.all[0].base_offset
        )
        if segment := copyable_segment(replica.log, offset):
            response.segment.CopyFrom(_description(segment))
        return response

    async def read(
        self, request: pb.ReadSealedFileRequest, caller: Caller
    ) -> pb.ReadSealedFileResponse:
        """Return a piece of a file, or the time for which the follower must wait."""
        context = self._context
        path, file_bytes = _file_of(self._current_segment(request), request.kind)
        key = request.place.topic_id, request.place.partition
        limit = self._throttle.limit(context.cluster.image, key, request.follower_id, Lane.CATCH_UP)
        began_s = context.loop_time()
        wait_ms = ceil(1000 * context.cold_reads.wait_s(began_s))
        if limit and not wait_ms:
            wait_ms = self._throttle.wait_ms(limit, context.clock.monotonic_ms())
        if wait_ms:
            return pb.ReadSealedFileResponse(wait_ms=wait_ms)
        size = min(_PIECE_BYTES, self._throttle.push_bytes(limit)) if limit else _PIECE_BYTES
        size = min(size, max(0, file_bytes - request.position))
        if limit:  # Other followers must not use the same allowance during the read.
            self._throttle.pushed(size)
        try:
            data = await run_job(context.reads, partial(self._read, path, request.position, size))
        except OSError as error:
            self._current_segment(request)
            raise ServiceError(Reason.STORAGE_ERROR, f"cannot read {path}: {error}") from None
        context.cold_reads.took(len(data), began_s, context.loop_time())
        context.counters.replication_bytes_out += len(data)
        return pb.ReadSealedFileResponse(data=data)

    def _led(self, place: pb.LeaderOffset) -> Replica:
        replica = self._replicas.find(place.topic_id, place.partition)
        replica.state.check_epoch(place.leader_epoch)
        return replica

    def _current_segment(self, request: pb.ReadSealedFileRequest) -> SealedSegment:
        """The files of a replaced segment may still exist, and may have erased records."""
        segment = copyable_segment(self._led(request.place).log, request.place.offset)
        if segment is None or segment.name.seal_id != request.seal_id:
            raise ServiceError(Reason.OFFSET_NOT_AVAILABLE, "the segment has been replaced")
        return segment

    def _read(self, path: str, position: int, size: int) -> bytes:
        with closing(self._context.directory.files.open(path, read_only=True)) as file:
            return file.read(position, size)


def _description(segment: SealedSegment) -> pb.SealedSegmentFiles:
    return pb.SealedSegmentFiles(
        seal_id=segment.name.seal_id,
        base_offset=segment.base_offset,
        end_offset=segment.name.end_offset,
        record_bytes=segment.record_bytes,
        outline_bytes=segment.size,
        parquet_bytes=segment.parquet_bytes,
        index_bytes=segment.search_index_bytes,
    )


def _file_of(segment: SealedSegment, kind: pb.SealedFileKind.ValueType) -> tuple[str, int]:
    """Return the path and the size of one of a segment's files."""
    paths = segment.sealed_paths
    match kind:
        case pb.SEALED_FILE_KIND_OUTLINE:
            return paths.outline, segment.size
        case pb.SEALED_FILE_KIND_PARQUET:
            return paths.parquet, segment.parquet_bytes
        case pb.SEALED_FILE_KIND_INDEX:
            return paths.index, segment.search_index_bytes
    raise ServiceError(Reason.INVALID_REQUEST, f"kind: there is no file of the kind {kind}")


SEALED_COPY_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["SealedCopyService"],
    MethodRow(
        "FindSealedSegment", SealedCopyServicer.find, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow("ReadSealedFile", SealedCopyServicer.read, Operation.CLUSTER_ACTION, always(CLUSTER)),
)
