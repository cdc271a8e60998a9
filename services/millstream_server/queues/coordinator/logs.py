"""The interface through which a queue's coordinator reaches the leaders of its partitions."""

from typing import Protocol

from millstream_protocol.v1 import queue_log_service_pb2 as pb


class QueueLogs(Protocol):
    """Sends each request once, to the partition's current leader. Every method raises ServiceError
    if it fails or gets no response in time, and may be cancelled."""

    async def scan(self, request: pb.ScanQueueRequest) -> pb.ScanQueueResponse:
        """Read the records that a queue has not examined yet, or wait for them."""

    async def look_up(self, request: pb.LookUpRecordsRequest) -> pb.LookUpRecordsResponse:
        """Read single records."""

    async def locate(self, request: pb.LocatePositionRequest) -> pb.LocatePositionResponse:
        """Find the offset of a position."""

    async def write_dead_letters(
        self, request: pb.WriteDeadLettersRequest
    ) -> pb.WriteDeadLettersResponse:
        """Copy records to a dead-letter topic."""

    async def report_finished(self, request: pb.ReportFinishedRequest) -> None:
        """Let retention delete the records that a queue has finished."""
