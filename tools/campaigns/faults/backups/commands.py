"""Runs the command line as an operator would, in processes that can be killed."""

import re
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import NamedTuple

import grpc

from millstream.v1.erasure_service_pb2 import ListErasuresRequest
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream.v1.restore_service_pb2 import DescribeRestoresRequest
from millstream.v1.restore_service_pb2_grpc import RestoreServiceStub
from millstream_server.local_cluster.process import NodeProcess
from tests.waiting import wait_until

# This only stops a run that hangs.
LIMIT_S = 300.0
_CALL_S = 30.0
_CRASH = re.compile(r"Traceback|millstream: unexpected")


class Result(NamedTuple):
    """The exit code of a command, which is negative after a kill, and all its output."""

    code: int | None
    output: str


class Commands:
    """The commands for one cluster. Several threads may use it."""

    def __init__(self, servers: str, folder: Path) -> None:
        self.servers = servers
        self._folder = folder

    def run(self, *words: str, kill_if: Callable[[], bool] = bool) -> Result:
        """Run a command, which may fail. Raises RuntimeError if it crashes or hangs."""
        line = [sys.executable, "-m", "millstream_server.cli", *words]
        line += [] if "verify" in words else ["-b", self.servers]
        deadline_s = time.monotonic() + LIMIT_S
        with NamedTemporaryFile("r", dir=self._folder) as file:
            process = NodeProcess(line, Path(file.name), outlive_parent=False)
            process.start()
            while not (process.wait(0.01) or kill_if() or time.monotonic() > deadline_s):
                pass
            process.kill()
            result = Result(process.exit_code, file.read())
        text = f"`{' '.join(words)}` exited with code {result.code}: {result.output}"
        with open(self._folder / "commands.log", "a") as log:
            print(time.strftime("%T"), text, file=log)
        if _CRASH.search(result.output) or time.monotonic() > deadline_s:
            raise RuntimeError(text)
        return result

    def retry(self, *words: str) -> None:
        """Repeat a command until it succeeds. Raises TimeoutError."""
        results = []

        def succeeds() -> bool:
            results.append(self.run(*words))
            return results[-1].code == 0

        wait_until(succeeds, lambda: f"{' '.join(words)}: {results[-1].output}", 1, LIMIT_S)

    def wait_for_erasures(self) -> None:
        """Wait until all erasures are complete. Raises TimeoutError."""

        def is_done(channel: grpc.Channel) -> bool:
            listing = ErasureServiceStub(channel).ListErasures(ListErasuresRequest(), _CALL_S)
            return all(erasure.is_complete for erasure in listing.erasures)

        self._wait("erase", is_done)

    def wait_for_restore(self) -> None:
        """Wait until the cluster no longer needs its backup. Raises TimeoutError."""

        def is_done(channel: grpc.Channel) -> bool:
            found = RestoreServiceStub(channel).DescribeRestores(DescribeRestoresRequest(), _CALL_S)
            return bool(found.origin_url) and not found.topics

        self._wait("restore", is_done)

    def _wait(self, command: str, is_done: Callable[[grpc.Channel], bool]) -> None:
        """Poll without starting processes, which would take the CPU from the nodes."""

        def poll() -> bool:
            with suppress(grpc.RpcError), grpc.insecure_channel(address) as channel:
                return is_done(channel)
            return False

        address = self.servers.split(",")[0]
        wait_until(poll, lambda: self.run(command, "status").output, 0.5, LIMIT_S)
