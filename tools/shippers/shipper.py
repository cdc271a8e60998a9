"""Runs one shipper, gives it lines, and compares them with the records that Search finds."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from millstream import SearchHit
from millstream_server.local_cluster.process import spawn
from tests.cluster.embedded_node import EmbeddedNode
from tools.shippers.lines import Line, from_tag
from tools.shippers.recipes import Recipe
from tools.shippers.sources import SERVICE, PodFiles

_STOP_TIMEOUT_S = 60.0
# The time between SIGTERM and SIGKILL for a shipper that is not expected to exit.
_KILL_DELAY_S = 5.0

# Returns the fields of the records that match a query.
Search = Callable[[str], list[dict[str, Any]]]


class Shipper:
    def __init__(
        self, name: str, recipe: Recipe, program: str, folder: Path, port: int, node: EmbeddedNode
    ) -> None:
        """``program`` is the path of the recipe's program, and ``port`` is free for it to use."""
        self.name = name
        self.lines: list[Line] = []
        self._count = recipe.count
        self._must_exit = recipe.exits_in_outage
        (folder / "state").mkdir(parents=True)
        arguments, self.source = recipe.prepare(folder, port)
        self._command = [program, *arguments]
        self._output = folder / "output"
        self._host = f"{name}.example.org"
        # Every message contains this word, so that a search finds the lines of one shipper.
        self._mark = f"from:{name}:"
        broker_host, broker_port = node.address.split(":")
        self._environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "BROKERS": node.address,
            "BROKER_HOST": broker_host,
            "BROKER_PORT": broker_port,
            "KAFKA_BROKERS": node.kafka_bootstrap,
            "STATE_DIR": str(folder / "state"),
            "HOSTNAME": self._host,
            **self.source.variables,
        }
        self._process: subprocess.Popen[bytes] | None = None
        self._failures: list[str] = []

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        with self._output.open("ab") as output:
            self._process = spawn(self._command, self._environment, output, outlive_parent=False)

    def terminate(self) -> None:
        if self._process is not None:
            self._process.terminate()

    def wait(self) -> None:
        """Wait until the shipper has exited, and kill it if it does not."""
        if self._process is None:
            return
        try:
            self._process.wait(_STOP_TIMEOUT_S if self._must_exit else _KILL_DELAY_S)
        except subprocess.TimeoutExpired:
            if self._must_exit:
                self._failures.append("the shipper did not exit after SIGTERM")
            self._process.kill()
            self._process.wait()

    def write(self, phase: str) -> None:
        try:
            self.lines += self.source.write(f"{self._mark}{phase}", self._host, self._count)
        except OSError as error:
            self._failures.append(f"the shipper did not accept the lines of {phase}: {error}")

    def records(self, search: Search, query: str = "") -> list[dict[str, Any]]:
        return search(f'"{self._mark}" {query}')

    def is_finished(self, search: Search) -> bool:
        """Return whether all lines have arrived, or the shipper has exited."""
        arrived = {str(record.get("message")) for record in self.records(search)}
        return len(arrived) >= len(self.lines) or not self.is_running

    def problems(self, search: Search) -> Iterator[str]:
        """Describe each difference between the lines and the stored records."""
        yield from self._failures
        if not self.is_running:
            yield "the shipper has exited"
        expected = {line.message: line for line in self.lines}
        for record in self.records(search):
            if (line := expected.get(str(record.get("message")))) is None:
                yield f"a record matches no line: {record!r:.600}"
                continue
            for name, wanted in line.fields.items():
                if name != "message" and (found := record.get(name)) != wanted:
                    yield f"{name} is {found!r:.300}, not {wanted!r:.300}, in {line.message:.80}"
        for query, lines in self._queries().items():
            found = {str(record.get("message")) for record in self.records(search, query)}
            if wrong := found ^ {line.message for line in lines}:
                yield (
                    f"the query {query!r} finds {len(found)} of {len(lines)} lines, "
                    f"and is wrong about {min(wrong):.80}"
                )

    def _queries(self) -> dict[str, list[Line]]:
        """Return queries, and the lines that each must find."""
        queries = {
            "": self.lines,
            "level>=error": [line for line in self.lines if line.is_error],
            "exception=*": [line for line in self.lines if line.fields.get("exception")],
        }
        for name, value in (("service", "shop"), ("service", SERVICE), ("host", self._host)):
            queries[f"{name}={value}"] = [one for one in self.lines if one.fields[name] == value]
        queries["logger=cart"] = queries["service=shop"]
        if isinstance(self.source, PodFiles):
            pod = f"k8s.namespace.name=prod k8s.pod.name=billing-* k8s.container.name={SERVICE}"
            queries[pod] = self.lines
        return queries

    def output_tail(self) -> str:
        lines = self._output.read_text(errors="replace").splitlines()
        return "\n".join(line[:300] for line in lines[-15:])


def fields_of(hit: SearchHit) -> dict[str, Any]:
    """Return the fields that a search shows. The time is the timestamp by which it sorts."""
    fields = hit.core_fields()._asdict()
    other = fields.pop("other")
    message = from_tag(fields["message"] or other.get("tag") or hit.text)
    time = datetime.fromtimestamp(hit.timestamp_ms / 1000, UTC)
    return {**other.get("attributes", {}), **other, **fields, "message": message, "time": time}
