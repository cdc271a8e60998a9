"""Runs VictoriaLogs with its default settings, for comparison."""

import json
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

from millstream_server.local_cluster.process import NodeProcess
from millstream_server.runtime.network.ports import LOOPBACK, ReservedPorts
from tests.cluster.request_cost.versions import BenchmarkError
from tests.waiting import wait_until

_TIMEOUT_S = 600


class VictoriaLogs:
    """A server on loopback. Its methods raise BenchmarkError if a request fails."""

    def __init__(self, binary: str, port: int, folder: Path, *flags: str) -> None:
        self.address = f"{LOOPBACK}:{port}"
        self.data_folder = folder / "data"
        command = [
            binary,
            f"-httpListenAddr={self.address}",
            f"-storageDataPath={self.data_folder}",
            f"-search.maxQueryDuration={_TIMEOUT_S}s",
            *flags,
        ]
        self._process = NodeProcess(command, folder / "server.log", outlive_parent=False)

    @property
    def pid(self) -> int:
        """The ID of the latest process."""
        return self._process.pid or 0

    def start(self) -> None:
        """Start the server, and wait until it responds."""
        self._process.start()
        wait_until(self._is_ready, "the start of VictoriaLogs")

    def stop(self) -> None:
        """Shut the server down, and kill it if that takes too long."""
        self._process.terminate()
        if not self._process.wait(_TIMEOUT_S):
            self._process.kill()

    def flush(self) -> None:
        """Make the lines of the last second visible to searches."""
        self._post("/internal/force_flush")

    def rows(self, query: str) -> list[dict[str, str]]:
        """Search over a new connection, as Millstream's SDK does."""
        body = self._post(f"/select/logsql/query?{urlencode({'query': query})}")
        return list(map(json.loads, body.splitlines()))

    def _is_ready(self) -> bool:
        if not self._process.is_running:
            raise BenchmarkError("\n".join(["VictoriaLogs exited:", *self._process.log_tail(5)]))
        try:
            self._post("/health")
        except OSError:
            return False
        return True

    def _post(self, path: str) -> bytes:
        with closing(HTTPConnection(self.address, timeout=_TIMEOUT_S)) as connection:
            connection.request("POST", path)
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise BenchmarkError(f"VictoriaLogs rejected {path}: {response.read(500)!r}")
            return response.read()


def victoria_logs_binary(variables: Mapping[str, str]) -> str | None:
    """Return the absolute path of the program in VICTORIALOGS, if that variable is set. Raises
    BenchmarkError if there is no such program."""
    program = variables.get("VICTORIALOGS")
    if not program:
        return None
    path = shutil.which(program)
    if path is None:
        raise BenchmarkError(f"VICTORIALOGS: {program} is not an executable file")
    return str(Path(path).resolve())


@contextmanager
def running_victoria_logs(binary: str) -> Iterator[VictoriaLogs]:
    """Run a server in a temporary folder."""
    with (
        tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder,
        ReservedPorts() as ports,
    ):
        [port] = ports.take_all([0])
        server = VictoriaLogs(binary, port, Path(folder))
        try:
            server.start()
            yield server
        finally:
            server.stop()
