"""``make bench NAME=ship``: measures how many lines ``millstream ship`` sends per second.

The goal applies to the CPU time of the whole process, including its start, so it is the rate of
one processor.
"""

import random
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from millstream import Admin, Parser
from tests.cluster.embedded_node import EmbeddedNode
from tools.benchmarks.report import Report
from tools.figures import integer

_LINES_PER_S_MIN = 50_000
_FORMATS = {
    "JSON": '{{"time":"{at:%FT%T.%f}Z","level":"info","logger":"shop.orders",'
    '"message":"order {id} was paid","duration_ms":{size},"trace_id":"{trace:032x}"}}',
    "nginx": '10.0.0.7 - - [{at:%d/%b/%Y:%T} +0000] "GET /orders/{id} HTTP/1.1" 200 {size} "-" '
    '"Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"',
    "plain text": "{at:%F %T.%f} INFO shop.orders: order {id} was paid after {size} ms",
    "text without times": "order {id} was paid after {size} ms, with the receipt {trace:x}",
    "CRI": "{at:%FT%T.%f}123Z stdout F INFO order {id} was paid after {size} ms",
    "Docker": '{{"log":"INFO order {id} was paid after {size} ms\\n","stream":"stdout",'
    '"time":"{at:%FT%T.%f}123Z"}}',
    "custom nginx": '10.0.0.7|{at:%d/%b/%Y:%T} +0000|"GET /orders/{id} HTTP/1.1"|200|0.{size}',
    "custom times": "INFO|{at:%d.%m.%y %T}|order {id} was paid after {size} ms",
    "pipe": "{at:%F %T.%f} INFO shop.orders: order {id} was paid after {size} ms",
}
# Each selects the file of one format.
_PARSERS = [
    Parser(
        "nginx",
        where='service="custom nginx"',
        nginx='$remote_addr|$time_local|"$request"|$status|$request_time',
    ),
    Parser(
        "times",
        where='service="custom times"',
        pattern="<level>|<time>|<message>",
        time_layout="%d.%m.%y %H:%M:%S",
    ),
]


def write_log(path: Path, template: str, count: int) -> None:
    """Write a log with about 20 lines per second."""
    chance, at = random.Random(1), datetime(2026, 1, 5, tzinfo=UTC)
    with path.open("w") as file:
        for number in range(count):
            at += timedelta(seconds=chance.random() / 10)
            size, trace = chance.randrange(5000), chance.getrandbits(128)
            print(template.format(at=at, id=number, size=size, trace=trace), file=file)


def ship(path: Path, address: str, count: int) -> tuple[float, float]:
    """Ship a file, and return the lines per second of CPU time and of elapsed time."""
    command = [sys.executable, "-m", "millstream_server.cli", "ship", "-b", address]
    command += ["--service", path.stem, "--state-dir", str(path.with_name("state"))]
    piped = path.read_bytes() if path.stem == "pipe" else b""
    if not piped:
        command += [str(path), "--again"]
    begin_cpu_s, begin_s = _children_cpu_s(), time.monotonic()
    summary = subprocess.run(command, input=piped, capture_output=True, check=True).stderr.decode()
    if f"sent {count} records" not in summary.replace(",", ""):
        raise RuntimeError(f"did not send all {count} lines: {summary}")
    return count / (_children_cpu_s() - begin_cpu_s), count / (time.monotonic() - begin_s)


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def main() -> int:
    count, repeat, report = integer("RECORDS", 500_000), integer("REPEAT", 3), Report()
    with tempfile.TemporaryDirectory(prefix="millstream-ship-") as folder:
        node = EmbeddedNode(Path(folder, "node"))
        node.start()
        try:
            with Admin(bootstrap_servers=node.address) as admin:
                admin.apply_parsers(_PARSERS)
            for name, template in _FORMATS.items():
                path = Path(folder, f"{name}.log")
                write_log(path, template, count)
                runs = [ship(path, node.address, count) for _ in range(repeat)]
                by_cpu, by_clock = zip(*runs, strict=True)
                report.add(name, *by_cpu, column="lines per second of CPU")
                report.add(name, *by_clock, column="lines per second")
                report.at_least(name, statistics.median(by_cpu), _LINES_PER_S_MIN)
        finally:
            node.stop()
    report.print(lines=count)
    return 1 if report.missed else 0


if __name__ == "__main__":
    sys.exit(main())
