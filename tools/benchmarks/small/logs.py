"""Measures the CPU time that a server spends on a small OTLP export and on a small Loki push.

Each connection is a host of one of several services, and sends three sample lines per request.
Millstream runs one broker with the default flush mode, so it syncs before it responds. Its figure
excludes the workers that seal the lines later. VictoriaLogs responds first, so its figure includes
a flush after the last response.
"""

import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import product

from tests.cluster.loki_pushes import as_json
from tests.cluster.process_status import cpu_seconds
from tests.cluster.request_cost.versions import (
    CHECKOUT,
    BenchmarkError,
    Version,
    broker_pids,
    create_topic,
    stored_records,
)
from tools.benchmarks.exports import FIRST_TIME_NS, log_export, sample_logs, with_new_times
from tools.benchmarks.search.pushes import LOKI_PATH, PEER_LOKI_PATH
from tools.benchmarks.search.victoria_logs import running_victoria_logs
from tools.benchmarks.small.comparison import VICTORIA_LOGS, Comparison
from tools.benchmarks.small.raw_senders import HttpSender, send_for, send_paced

_CONNECTIONS = 50
_SERVICES = 10
_LINES_PER_REQUEST = 3
_RATE = 200
_WARM_S = 1
_NO_LINGER = "_no_linger"


def _export(lines: list[bytes], service: str, host: str) -> bytes:
    return log_export(lines, {"service.name": service, "host.name": host})


def _push(lines: list[bytes], service: str, host: str) -> bytes:
    times_ns = [FIRST_TIME_NS, *(time.time_ns() for _ in lines[1:])]
    entries = list(zip(times_ns, map(bytes.decode, lines), strict=True))
    body: bytes = as_json(({"service_name": service, "host": host}, entries))
    return body


@dataclass(frozen=True)
class _Protocol:
    name: str
    title: str
    encoding: str
    content_type: str
    # Encodes the lines of a service and a host.
    encode: Callable[[list[bytes], str, str], bytes]
    path: str
    topic: str
    peer_path: str
    peer_service_field: str


_PROTOCOLS = (
    _Protocol(
        name="otlp",
        title="OTLP export",
        encoding="Protobuf",
        content_type="application/x-protobuf",
        encode=_export,
        path="/v1/logs",
        topic="otlp-logs",
        peer_path="/insert/opentelemetry/v1/logs",
        peer_service_field="service.name",
    ),
    _Protocol(
        name="loki",
        title="Loki push",
        encoding="JSON",
        content_type="application/json",
        encode=_push,
        path=LOKI_PATH,
        topic="logs",
        peer_path=PEER_LOKI_PATH,
        peer_service_field="service_name",
    ),
)
_LOADS: dict[str, Callable[[list[HttpSender], float], int]] = {
    "paced": partial(send_paced, per_s=_RATE),
    "busy": send_for,
}
_LOAD_TITLES = {"paced": f"at {_RATE} requests/s", "busy": "as fast as possible"}
TITLES = {
    f"{protocol.name}_{load}{variant}_cpu_us": title
    for protocol in _PROTOCOLS
    for load, pace in _LOAD_TITLES.items()
    for variant, title in {
        "": f"CPU per {protocol.title} from {_CONNECTIONS} connections, {pace}, µs",
        _NO_LINGER: "the same with ingestion.linger.ms=0, µs",
    }.items()
}


@dataclass(frozen=True)
class _Server:
    column: str
    address: str
    pid: int
    # Returns the number of lines that have arrived over a protocol.
    stored: Callable[[_Protocol], int]
    # Completes the work for the requests that have their responses.
    flush: Callable[[], None] = lambda: None
    # A part of the names of its rows.
    variant: str = ""


def measure(comparison: Comparison) -> None:
    """Measure both protocols under both loads, and VictoriaLogs if the comparison includes it."""
    with ExitStack() as stack:
        servers = [
            _millstream(stack, CHECKOUT, {}),
            _millstream(stack, CHECKOUT, {"ingestion.linger.ms": "0"}, _NO_LINGER),
        ]
        baseline = comparison.baseline
        if baseline.has_loki_push:
            servers.append(_millstream(stack, baseline, {}))
        else:
            comparison.notes.append(f"{baseline.name} lacks Loki's API: set a later BASELINE.")
        if comparison.victoria_logs:
            servers.append(_victoria_logs(stack, comparison.victoria_logs))
        # The paced runs come first, because a busy run leaves many lines to seal or to merge.
        for load, protocol in product(_LOADS, _PROTOCOLS):
            _alternate(comparison, load, protocol, servers)


def _alternate(
    comparison: Comparison, load: str, protocol: _Protocol, servers: list[_Server]
) -> None:
    send = _LOADS[load]
    earlier = {server: server.stored(protocol) for server in servers}
    with ExitStack() as stack:
        senders = {server: _connect(stack, server, protocol) for server in servers}
        requests = {server: send(senders[server], _WARM_S) for server in servers}
        for server in comparison.alternating(servers):
            server.flush()
            before_s = cpu_seconds(server.pid)
            count = send(senders[server], comparison.seconds)
            server.flush()
            cpu_us = (cpu_seconds(server.pid) - before_s) / count * 1e6
            row = f"{protocol.name}_{load}{server.variant}_cpu_us"
            comparison.add(server.column, {row: cpu_us})
            requests[server] += count
    for server, count in requests.items():
        sent = count * _LINES_PER_REQUEST
        if (stored := server.stored(protocol) - earlier[server]) != sent:
            raise BenchmarkError(f"{server.column} acknowledged {sent} lines, but has {stored}")


def _connect(stack: ExitStack, server: _Server, protocol: _Protocol) -> list[HttpSender]:
    path = protocol.peer_path if server.column == VICTORIA_LOGS else protocol.path
    lines = sample_logs(_CONNECTIONS * _LINES_PER_REQUEST)
    senders = []
    for number in range(_CONNECTIONS):
        service = f"{protocol.name}{number % _SERVICES}"
        body = protocol.encode(lines[number::_CONNECTIONS], service, f"host-{number}")
        bodies = with_new_times(body, protocol.encoding)
        senders.append(HttpSender(server.address, path, protocol.content_type, bodies))
        stack.enter_context(senders[-1].socket)
    return senders


def _millstream(
    stack: ExitStack, version: Version, config: Mapping[str, str], variant: str = ""
) -> _Server:
    cluster = stack.enter_context(version.cluster(1, config=config))
    for protocol in _PROTOCOLS:
        create_topic(cluster, protocol.topic, "fsync")

    def stored(protocol: _Protocol) -> int:
        return stored_records(cluster, protocol.topic)

    (pid,) = broker_pids(cluster)
    return _Server(version.name, cluster.bootstrap_servers, pid, stored, variant=variant)


def _victoria_logs(stack: ExitStack, binary: str) -> _Server:
    server = stack.enter_context(running_victoria_logs(binary))

    def stored(protocol: _Protocol) -> int:
        [row] = server.rows(f"{protocol.peer_service_field}:{protocol.name}* | stats count() lines")
        return int(row["lines"])

    return _Server(VICTORIA_LOGS, server.address, server.pid, stored, server.flush)
