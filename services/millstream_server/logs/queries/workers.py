"""A broker's search workers. They have a low priority, so that searches do not delay producers."""

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.system.worker_pool import WorkerPool

_MODULE = "millstream_server.logs.queries.worker"
# On a fully loaded machine, a worker still gets a tenth of a processor.
_NICENESS = 10


class Workers(WorkerPool):
    """Scans chunks on at most ``count`` processes."""

    def __init__(self, count: int) -> None:
        super().__init__("search", _MODULE, count, _NICENESS)

    async def run(self, task: pb.ScanTask) -> pb.ScanResult:
        """Scan a chunk. Raises ServiceError."""
        return pb.ScanResult.FromString(await self.submit(task.SerializeToString()))
