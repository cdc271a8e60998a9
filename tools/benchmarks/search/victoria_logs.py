"""Runs VictoriaLogs with its default settings, for comparison."""

import json
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import datetime
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

from millstream_server.local_cluster.process import NodeProcess
from millstream_server.runtime.network.ports import LOOPBACK, ReservedPorts
from tests.cluster.request_cost.versions import BenchmarkError
from tests.waiting import wait_until
from tools.benchmarks.search.nodes import wait_for_merges
from tools.benchmarks.search.questions import Answer, Question

_INSERT = "/insert/jsonline?_time_field=time&_msg_field=message&_stream_fields=service,host"
_REQUEST_BYTES = 16 << 20
_TIMEOUT_S = 300


class VictoriaLogs:
    """A client of a running server. Its methods raise BenchmarkError if a request fails."""

    def __init__(self, process: NodeProcess, port: int, folder: Path) -> None:
        self._process = process
        self._port = port
        self.pid = process.pid or 0
        self.folder = folder

    def is_ready(self) -> bool:
        """True if the server responds."""
        if not self._process.is_running:
            raise BenchmarkError("\n".join(["VictoriaLogs exited:", *self._process.log_tail(5)]))
        try:
            self._post("/health")
        except OSError:
            return False
        return True

    def load(self, plain: Path) -> None:
        """Store the lines of a file, and wait for the merges."""
        with plain.open("rb") as file:
            while body := file.read(_REQUEST_BYTES) + file.readline():
                self._post(_INSERT, body)
        wait_for_merges(self.folder)

    def ask(self, question: Question) -> Answer:
        """Search over a new connection, as Millstream's SDK does."""
        if not question.by:
            return len(self._rows(question.logsql))
        bucket = f"_time:{question.every_ms}ms, " if question.every_ms else ""
        function = f"quantile(0.95, {question.p95_of})" if question.p95_of else "count()"
        stats = f"stats by ({bucket}{', '.join(question.by)}) {function} hits"
        counts = {}
        for row in self._rows(f"{question.logsql} | {stats}"):
            start_ms = [datetime.fromisoformat(row["_time"]).timestamp() * 1000] if bucket else []
            counts[*start_ms, *(row[field] for field in question.by)] = int(row["hits"])
        return counts

    def _rows(self, query: str) -> list[dict[str, str]]:
        body = self._post(f"/select/logsql/query?{urlencode({'query': query})}")
        return list(map(json.loads, body.splitlines()))

    def _post(self, path: str, body: bytes = b"") -> bytes:
        with closing(HTTPConnection(LOOPBACK, self._port, timeout=_TIMEOUT_S)) as connection:
            connection.request("POST", path, body, {"Content-Type": "application/stream+json"})
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise BenchmarkError(f"VictoriaLogs rejected {path}: {response.read(500)!r}")
            return response.read()


@contextmanager
def running_victoria_logs(binary: str) -> Iterator[VictoriaLogs]:
    """Run a server on loopback, in a temporary folder."""
    with (
        tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder,
        ReservedPorts() as ports,
    ):
        [port], data = ports.take_all([0]), Path(folder, "data")
        command = [binary, f"-httpListenAddr={LOOPBACK}:{port}", f"-storageDataPath={data}"]
        process = NodeProcess(command, Path(folder, "server.log"), outlive_parent=False)
        process.start()
        try:
            server = VictoriaLogs(process, port, data)
            wait_until(server.is_ready, "the start of VictoriaLogs")
            yield server
        finally:
            process.kill()
            process.wait(_TIMEOUT_S)
