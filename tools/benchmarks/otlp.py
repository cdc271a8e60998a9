"""``make bench NAME=otlp``: compares a broker's CPU time per OTLP line with an earlier version's.

Variables:

- BASELINE: the git revision to compare with. The default is release 0.3.0.
- REPEAT: the number of runs. The median, the minimum and the maximum are printed.
- SECONDS: the duration of each run.

One sender posts the sample logs over HTTP/1.1, and waits for each response. The topic has one
replica and the default flush mode. The CPU time includes the broker's worker processes.

A native producer also sends five lines per request to the same topic. It builds the batch itself
and uses an open stream, so its cost is a lower bound for that of a small export.
"""

import json
import os
import signal
import sys
import tempfile
import time
from base64 import b64decode
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from itertools import cycle, islice, product
from pathlib import Path
from random import Random
from statistics import median

from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from millstream import Producer
from millstream_server.cli.commands.nodes.local.sample.traffic import sample_lines
from millstream_server.local_cluster import LocalCluster
from millstream_server.local_cluster.supervisor import ClusterStartError
from tests.cluster.request_cost.versions import (
    CHECKOUT,
    BenchmarkError,
    broker_pids,
    create_topic,
    unpack,
)
from tools.benchmarks.report import Report
from tools.benchmarks.search.timing import cpu_seconds_with_workers
from tools.figures import integer, progress

_RELEASE = "deac5b1e"
_CONTENT_TYPES = {"Protobuf": "application/x-protobuf", "JSON": "application/json"}
_SMALL = 5
_SIZES = (512, _SMALL)
_LINES = 5 * 512
_RESOURCE = {"service.name": "shop", "host.name": "shop-1"}
_RATIO_MAX = 0.5
#: A placeholder for the time of an export's first record.
FIRST_TIME_NS = 1_234_567_890_123_456_789
_KINDS = {str: "string_value", int: "int_value", float: "double_value", bool: "bool_value"}


def sample_logs(count: int) -> list[bytes]:
    """Return the first lines of the sample logs, without spans."""
    sample = sample_lines(time.time_ns() // 10**6, Random(1))
    return list(islice((line.value for line in sample if not line.is_span), count))


def log_export(lines: list[bytes], encoding: str, resource: Mapping[str, str] = _RESOURCE) -> bytes:
    """Encode sample lines as one export, with their fields as attributes."""
    request = ExportLogsServiceRequest()
    logs = request.resource_logs.add()
    for key, name in resource.items():
        logs.resource.attributes.add(key=key, value={"string_value": name})
    records = logs.scope_logs.add().log_records
    for line in map(json.loads, lines):
        record = records.add(
            time_unix_nano=time.time_ns() if records else FIRST_TIME_NS,
            severity_text=line.pop("level"),
            body={"string_value": line.pop("message")},
            trace_id=bytes.fromhex(line.pop("trace_id", "")),
            span_id=bytes.fromhex(line.pop("span_id", "")),
        )
        for key, value in line.items():
            if key not in ("time", "service", "host") and type(value) in _KINDS:
                record.attributes.add(key=key, value={_KINDS[type(value)]: value})
    if encoding == "Protobuf":
        return request.SerializeToString()
    document = json_format.MessageToDict(request)
    for fields in document["resourceLogs"][0]["scopeLogs"][0]["logRecords"]:
        for name in fields.keys() & {"traceId", "spanId"}:
            fields[name] = b64decode(fields[name]).hex()
    return json.dumps(document, separators=(",", ":")).encode()


def with_new_times(bodies: list[bytes], encoding: str) -> Iterator[bytes]:
    """Repeat the requests, each with a new time, because a broker does not store a retry."""

    def encoded(time_ns: int) -> bytes:
        return time_ns.to_bytes(8, "little") if encoding == "Protobuf" else b"%d" % time_ns

    for before, after in cycle([body.split(encoded(FIRST_TIME_NS)) for body in bodies]):
        yield before + encoded(time.time_ns()) + after


def _cpu_per_export_s(
    cluster: LocalCluster, bodies: list[bytes], encoding: str, seconds: float
) -> float:
    [pid], count, endless = broker_pids(cluster), 0, with_new_times(bodies, encoding)
    headers = {"Content-Type": _CONTENT_TYPES[encoding]}
    with closing(HTTPConnection(cluster.bootstrap_servers, timeout=60)) as connection:
        before_s, end_s = cpu_seconds_with_workers(pid), time.monotonic() + seconds
        while not count or time.monotonic() < end_s:
            connection.request("POST", "/v1/logs", next(endless), headers)
            response = connection.getresponse()
            if (body := response.read()) not in (b"", b"{}") or response.status != 200:
                raise BenchmarkError(f"an export failed with status {response.status}: {body!r}")
            count += 1
        return (cpu_seconds_with_workers(pid) - before_s) / count


def _cpu_per_produce_s(cluster: LocalCluster, lines: list[bytes], seconds: float) -> float:
    [pid], count, endless = broker_pids(cluster), 0, cycle(lines)
    headers = [(key, name.encode()) for key, name in _RESOURCE.items()]
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=1_000) as producer:
        before_s, end_s = cpu_seconds_with_workers(pid), time.monotonic() + seconds
        while not count or time.monotonic() < end_s:
            for line in islice(endless, _SMALL):
                producer.produce("otlp-logs", line, b"shop", headers=headers)
            producer.flush()
            count += 1
        return (cpu_seconds_with_workers(pid) - before_s) / count


def _compare(stack: ExitStack) -> None:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millstream-bench-")))
    versions = unpack(os.environ.get("BASELINE") or _RELEASE, folder), CHECKOUT
    clusters = {version.name: stack.enter_context(version.cluster(1)) for version in versions}
    for cluster in clusters.values():
        create_topic(cluster, "otlp-logs", "fsync")
    lines = sample_logs(_LINES)
    report, seconds = Report(), integer("SECONDS", 2)
    for encoding, size in product(_CONTENT_TYPES, _SIZES):
        title = f"{encoding}, exports of {size} lines"
        progress(f"measuring {title}")
        bodies = [log_export(lines[at : at + size], encoding) for at in range(0, _LINES, size)]
        runs_us: dict[str, list[float]] = {name: [] for name in clusters}
        native_us = []
        for cluster in clusters.values():  # This warms the broker up, and starts its worker.
            _cpu_per_export_s(cluster, bodies, encoding, 0.2)
        for round_number in range(integer("REPEAT", 5)):
            for name in reversed(clusters) if round_number % 2 else clusters:
                cpu_s = _cpu_per_export_s(clusters[name], bodies, encoding, seconds)
                runs_us[name].append(cpu_s / size * 1e6)
            if (encoding, size) == ("Protobuf", _SMALL):
                cpu_s = _cpu_per_produce_s(clusters[CHECKOUT.name], lines, seconds)
                native_us.append(cpu_s / size * 1e6)
        for name, runs in runs_us.items():
            report.add(f"{title}, CPU per line in {name}, µs", *runs)
        theirs, ours = map(median, runs_us.values())
        report.add(f"{title}, ratio", ours / theirs, at_most=_RATIO_MAX)
        if native_us:
            title = f"native Produce of {size} lines"
            report.add(f"{title}, CPU per line in {CHECKOUT.name}, µs", *native_us)
            report.add(f"{title}, ratio to the baseline's export", median(native_us) / theirs)
    report.print()


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop all servers.
    try:
        with ExitStack() as stack:
            _compare(stack)
    except (BenchmarkError, ClusterStartError) as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
