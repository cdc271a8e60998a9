"""Measures how fast ``millstream consume`` writes records into a pipe."""

import subprocess
import time
from contextlib import ExitStack

from millstream import Producer
from millstream_server.local_cluster import LocalCluster
from tests.cluster.request_cost.versions import PARTITIONS, BenchmarkError, Version, create_topic
from tools.benchmarks.records import make_records
from tools.benchmarks.search.lines import Lines
from tools.benchmarks.small.comparison import Comparison

_CHUNK_RECORDS = 5000
_READ_BYTES = 1 << 20
TITLES = {
    f"{topic}_{row}": title
    for topic, name in {"pipe_100": "100 B records", "pipe_logs": "log lines"}.items()
    for row, title in {
        "mb_per_s": f"`millstream consume` into a pipe, {name}, from the first byte, MB/s",
        "command_mb_per_s": "the same, including the command's startup and exit, MB/s",
    }.items()
}


def measure(comparison: Comparison) -> None:
    """Let each version's command line read from a broker of the same version."""
    chunks = {
        "pipe_100": make_records(_CHUNK_RECORDS, 100)[1],
        "pipe_logs": [value for _, value in Lines(_CHUNK_RECORDS)],
    }
    mean_bytes = sum(map(len, chunks["pipe_logs"])) / _CHUNK_RECORDS
    comparison.notes.append(f"The log lines have {mean_bytes:.0f} B on average.")
    with ExitStack() as stack:
        sides = [(one, stack.enter_context(one.cluster(1))) for one in comparison.versions]
        for topic, values in chunks.items():
            chunk_bytes = sum(len(value) + 1 for value in values)
            count = max(PARTITIONS, round(comparison.megabytes * 1e6 / chunk_bytes))
            for _, cluster in sides:
                _fill(cluster, topic, values, count)
            # Brokers throttle readers of old records for a second after new records arrive.
            time.sleep(1)
            for version, cluster in comparison.alternating(sides):
                comparison.add(version.name, _consume(version, cluster, topic, count * chunk_bytes))


def _fill(cluster: LocalCluster, topic: str, values: list[bytes], count: int) -> None:
    create_topic(cluster, topic)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for number in range(count):
            producer.send_many(topic, values, partition=number % PARTITIONS)


def _consume(
    version: Version, cluster: LocalCluster, topic: str, expected_bytes: int
) -> dict[str, float]:
    command = version.command("consume", topic, "--exit", "-q", "-b", cluster.bootstrap_servers)
    buffer = bytearray(_READ_BYTES)
    begin_s = time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdout is not None
        size = first_bytes = process.stdout.readinto(buffer)
        first_s = last_s = time.perf_counter()
        while read := process.stdout.readinto(buffer):
            size += read
            last_s = time.perf_counter()
    exit_s = time.perf_counter()
    if process.returncode or size != expected_bytes:
        raise BenchmarkError(
            f"`millstream consume` of {version.name} wrote {size} of {expected_bytes} bytes, "
            f"and exited with code {process.returncode}"
        )
    return {
        f"{topic}_mb_per_s": (size - first_bytes) / (last_s - first_s) / 1e6,
        f"{topic}_command_mb_per_s": size / (exit_s - begin_s) / 1e6,
    }
