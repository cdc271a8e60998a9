"""A search worker: the process that reads and scans chunks for its broker."""

import gc


def main() -> None:
    """Load the scan, and run tasks until the broker closes the socket."""
    # A search waits for these imports, and the cycle collector would add a tenth to their time.
    gc.disable()
    from millstream_protocol.v1.partition_search_service_pb2 import ScanTask
    from millstream_server.runtime.system.worker_process import serve
    from millstream_server.search.tasks import run_task
    from millstream_server.search.warm_up import warm_up_steps

    gc.freeze()
    gc.enable()
    serve(
        lambda task: run_task(ScanTask.FromString(task)).SerializeToString(),
        idle_steps=warm_up_steps(),
    )


if __name__ == "__main__":
    main()
