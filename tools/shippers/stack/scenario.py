"""One ``ship --follow`` command reads the logs of three servers, which fail in known ways.

The logs are rotated while it runs, and twice while it is stopped, so that it must finish a
compressed file. Searches must then return exactly the known failures, and every line exactly once.
"""

import gzip
import os
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import millstream
from millstream_server.local_cluster.process import spawn
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import LIMIT_S, wait_until
from tools.figures import progress
from tools.shippers.stack.servers import Servers

# Redis and nginx's error log do not state their zone.
_ZONE = "America/New_York"
_ROUNDS = 5
_REQUESTS = {"/?error=500": 20, "/missing": 5, "/busy": 7, "/checkout?cart=7": 12}
# A query, the field by which it is counted, and the counts for one round.
_EXPECTED = [
    ("status>=500", "path", {"/busy": 7, "/checkout": 12}),
    ("status=*", "status", {"200": 20, "404": 5, "503": 7, "502": 12}),
    # A failed checkout is in both logs of nginx.
    ("level>=error", "service", {"nginx": 7 + 2 * 12, "postgresql": 2, "redis": 1}),
    ('level=error "does not exist" "WHERE paid"', "service", {"postgresql": 1}),
    ("level>=warning RDB", "service", {"redis": 1}),
]


def passes() -> bool:
    """Run the scenario, and print its problems and its verdict."""
    with ExitStack() as stack:
        own, theirs = (
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millstream-ship-")))
            for _ in range(2)
        )
        node = EmbeddedNode(own / "node")
        stack.callback(node.stop)
        node.start()
        servers = Servers(theirs, _ZONE, stack)
        _work(servers)
        with _shipping(servers, node.address, own):
            _wait_for_lines(servers, node.address)
            _work(servers)
            servers.rotate()
            _work(servers)
        _work(servers)
        servers.rotate()
        _work(servers)
        servers.rotate()
        with _shipping(servers, node.address, own):
            progress("== ship has restarted")
        problems = list(_problems(servers, node.address))
        lines = _written(servers).total()
        print(
            f"{'nginx, PostgreSQL and Redis':38} {lines:6} lines {'FAILED' if problems else 'ok'}"
        )
        if problems:
            progress("\n".join([*problems, "The output of ship:", (own / "output").read_text()]))
        return not problems


def _work(servers: Servers) -> None:
    for target in Counter(_REQUESTS).elements():
        servers.get(target)
    servers.sql("SELECT *\nFROM orders\nWHERE paid")
    servers.sql("SELECT 1", database="unknown")
    servers.sql("DO $$ BEGIN RAISE WARNING 'no ERROR yet'; END $$")
    servers.save_redis(fails=True)
    servers.save_redis(fails=False)


@contextmanager
def _shipping(servers: Servers, address: str, folder: Path) -> Iterator[None]:
    """Run ``ship`` during the block, and until it has caught up."""
    command = [sys.executable, "-m", "millstream_server.cli", "ship", f"{servers.logs}/*/*.log"]
    command += ["--follow", "-b", address, "--state-dir", str(folder / "state")]
    with (folder / "output").open("ab") as output:
        environment = {"PATH": os.environ["PATH"], "TZ": _ZONE}
        process = spawn(command, environment, output, outlive_parent=False)
    try:
        yield
        _wait_for_lines(servers, address)
    finally:
        process.terminate()
        process.wait(LIMIT_S)


def _wait_for_lines(servers: Servers, address: str) -> None:
    with suppress(TimeoutError):  # The verdict names the missing lines.
        wait_until(lambda: _written(servers) <= _stored(address), pause_s=0.5)


def _written(servers: Servers) -> Counter[str]:
    lines: Counter[str] = Counter()
    for path in servers.logs.glob("*/*"):
        data = path.read_bytes()
        lines.update(
            (gzip.decompress(data) if path.suffix == ".gz" else data).decode().splitlines()
        )
    return lines


def _stored(address: str) -> Counter[str]:
    """Return the lines with a plausible time. A misread zone would be hours off."""
    now, margin = datetime.now(UTC), timedelta(minutes=20)
    with suppress(millstream.UnknownTopicError):
        hits = millstream.search(
            "logs", since=now - margin, until=now + margin, bootstrap_servers=address
        )
        return Counter(line for hit in hits for line in hit.text.splitlines())
    return Counter()


def _problems(servers: Servers, address: str) -> Iterator[str]:
    written, stored = _written(servers), _stored(address)
    for kind, lines in (("missing", written - stored), ("surplus", stored - written)):
        if lines:
            yield f"{lines.total()} {kind} lines, such as {min(lines)}"
    for query, field, counts in _EXPECTED:
        groups = millstream.search_counts("@logs", query, by=field, bootstrap_servers=address)
        found = {group.values[0]: group.count for group in groups}
        if found != (wanted := {value: count * _ROUNDS for value, count in counts.items()}):
            yield f"{query} by {field} is {found}, not {wanted}"
