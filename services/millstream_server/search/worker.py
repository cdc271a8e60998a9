"""A search worker: the process that reads and scans chunks for its broker."""

from millstream_protocol.v1.partition_search_service_pb2 import ScanTask
from millstream_server.runtime.system.cache_budget import PROCESS_BUDGET
from millstream_server.runtime.system.worker_process import serve
from millstream_server.search import warm_up
from millstream_server.search.tasks import run_task

# Alerts have workers of their own, which mostly read each line once.
_ALERT_CACHE_BYTES = 24 << 20


def _run(encoded: bytes) -> bytes:
    task = ScanTask.FromString(encoded)
    if (task.bundled[0] if task.bundled else task).request.is_urgent:
        PROCESS_BUDGET.bytes_max = _ALERT_CACHE_BYTES
    return run_task(task).SerializeToString()


def main() -> None:
    """Run tasks until the broker closes the socket."""
    serve(_run, idle_steps=warm_up.STEPS)


if __name__ == "__main__":
    main()
