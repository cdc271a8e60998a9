"""A conversion worker: the process that converts parts of large requests to lines."""

import pickle

from millstream_server.runtime.system.worker_process import serve


def _run_task(task: bytes) -> bytes:
    function, arguments = pickle.loads(task)
    return pickle.dumps(function(*arguments))


if __name__ == "__main__":
    serve(_run_task)
