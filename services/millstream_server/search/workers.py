"""A broker's search workers. They have a low priority, so that searches do not delay producers."""

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.system.worker_pool import WorkerPool

_MODULE = "millstream_server.search.worker"
# On a fully loaded machine, a worker still gets a tenth of a processor.
_NICENESS = 10
_ALERT_NICENESS = 2
_ALERT_WORKERS_MAX = 2


class Workers:
    """Scans chunks on at most ``count`` processes. Alerts have further processes of their own."""

    def __init__(self, count: int) -> None:
        self._searches = WorkerPool("search", _MODULE, count, _NICENESS)
        self._alerts = WorkerPool("alert", _MODULE, min(count, _ALERT_WORKERS_MAX), _ALERT_NICENESS)

    async def run(self, task: pb.ScanTask) -> pb.ScanResult:
        """Scan a chunk. Raises ServiceError."""
        pool = self._alerts if task.request.is_urgent else self._searches
        return pb.ScanResult.FromString(await pool.submit(task.SerializeToString()))

    def restart(self) -> None:
        """Discard the records that the processes have in memory."""
        self._searches.restart()
        self._alerts.restart()

    async def close(self) -> None:
        """End the processes."""
        await self._searches.close()
        await self._alerts.close()
