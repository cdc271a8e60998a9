"""The process that tries parsers for its broker."""

import msgspec

from millstream_server.parser_service.trial.report import report_of
from millstream_server.parser_service.trial.task import TrialTask
from millstream_server.runtime.system.worker_process import serve


def _run(task: bytes) -> bytes:
    return report_of(msgspec.msgpack.decode(task, type=TrialTask)).SerializeToString()


def main() -> None:
    """Run tasks until the broker closes the socket."""
    serve(_run)


if __name__ == "__main__":
    main()
