"""The bare path: the minimum work for three Python gRPC processes to move Millstream's messages.

It runs on the same machine as Millstream, right after it, with the same number and size of
messages. The client sends a batch to a leader, which pushes it to two followers and writes it. The
followers write it and report their positions. The leader then responds to the client and sends the
bytes to any readers.

It sends raw bytes on gRPC streams and keeps one file per partition and process. It calls
``pwritev`` on the event loop (page_cache mode), or with ``fdatasync`` on one thread per process
(fsync mode). It has no records, metadata, validation, CRCs, sequence numbers, elections, retention
or metrics, and loses data at the first failure. It is therefore a lower bound, not a competitor:
anything that Millstream needs beyond it is the cost of its guarantees and its inefficiencies.
"""

import json
import math
import subprocess
import sys
from pathlib import Path
from types import TracebackType
from typing import Any

from tests.cluster.process_status import cpu_seconds
from tests.repository import ROOT
from tools.benchmarks.bare_node import NODES
from tools.benchmarks.client_process import run_client
from tools.benchmarks.traffic import Traffic

_STOP_TIMEOUT_S = 10


class BarePath:
    """A context manager that runs the three processes in one flush mode, and kills them on exit."""

    def __init__(self, folder: Path, flush_mode: str) -> None:
        folder.mkdir()
        self._processes = [
            subprocess.Popen(
                [
                    sys.executable,
                    "-m",
                    "tools.benchmarks.bare_node",
                    str(number),
                    str(folder),
                    flush_mode,
                ],
                cwd=ROOT,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                # Millstream's nodes also have one session each. The kernel divides CPU time between
                # sessions.
                start_new_session=True,
            )
            for number in range(NODES)
        ]
        self._ports: list[int] = []

    def __enter__(self) -> "BarePath":
        for process in self._processes:
            assert process.stdout is not None
            self._ports.append(int(process.stdout.readline()))
        for process in self._processes:
            self._say(process, json.dumps(self._ports))
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for process in self._processes:
            process.kill()
            process.wait(_STOP_TIMEOUT_S)

    def _say(self, process: subprocess.Popen[str], line: str) -> None:
        assert process.stdin is not None
        process.stdin.write(line + "\n")
        process.stdin.flush()

    def produce(self, records: int, traffic: Traffic) -> dict[str, Any]:
        """Send the same traffic as Millstream's run did, spread over the leaders."""
        each = math.ceil(traffic.requests / NODES)
        size = math.ceil(traffic.bytes_in / NODES / each)
        return self._run("produce", records, message_bytes=size, messages_each=each)

    def consume(self, records: int, traffic: Traffic) -> dict[str, Any]:
        """Read back the bytes of that traffic, which must be the last that were produced."""
        return self._run("consume", records, bytes_each=traffic.bytes_in // NODES)

    def latency(self, rate: int, seconds: int, warm_s: int, traffic: Traffic) -> dict[str, Any]:
        """Measure latency with one message per record, each as large as a record in Millstream's
        log."""
        records = rate * (seconds + warm_s)
        return self._run(
            "latency",
            records,
            rate=rate,
            warm=rate * warm_s,
            total=records,
            message_bytes=math.ceil(traffic.bytes_in / records),
        )

    def _cpu(self) -> float:
        return sum(cpu_seconds(process.pid) for process in self._processes)

    def _run(self, workload: str, records: int, **parameters: Any) -> dict[str, Any]:
        """Run a workload in its own process. Raises RuntimeError with its stderr if it fails."""
        before = self._cpu()
        row = run_client("bare_client", workload, {"ports": self._ports, **parameters})
        row["broker_cpu_us_per_record"] = round((self._cpu() - before) / records * 1e6, 2)
        if "seconds" in row:
            row["records_per_second"] = round(records / row.pop("seconds"))
        return row
