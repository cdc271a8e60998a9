"""A search worker: the process that reads and scans chunks for its broker."""

from millstream_protocol.v1.partition_search_service_pb2 import ScanTask
from millstream_server.runtime.system.worker_process import serve
from millstream_server.search import warm_up
from millstream_server.search.tasks import run_task


def main() -> None:
    """Run tasks until the broker closes the socket."""
    serve(
        lambda task: run_task(ScanTask.FromString(task)).SerializeToString(),
        idle_steps=warm_up.STEPS,
    )


if __name__ == "__main__":
    main()
