"""Names the measurements, and compares Millstream's figures with those of its peers."""

import statistics
from collections.abc import Mapping

from tools.benchmarks.report import Figures


def _cpu_titles(prefix: str) -> dict[str, str]:
    return {
        f"{prefix}_client_cpu_us": "the same, CPU of the client per record, µs",
        f"{prefix}_servers_cpu_us": "the same, CPU of all servers per record, µs",
    }


# Titles of the rows.
MEASURES = {
    "page_cache_p50_ms": "end to end at 1,000 records/s, p50, ms",
    "page_cache_p99_ms": "end to end at 1,000 records/s, p99, ms",
    **_cpu_titles("page_cache"),
    "fsync_p50_ms": "end to end with synced disks, p50, ms",
    "fsync_p99_ms": "end to end with synced disks, p99, ms",
    **_cpu_titles("fsync"),
    "produce_per_s": "produce 100 B, a call per record, records/s",
    **_cpu_titles("produce"),
    "produce_bulk_per_s": "produce 100 B, in bulk, records/s",
    "produce_1k_mb_per_s": "produce 1 KiB, a call per record, MB/s",
    **_cpu_titles("produce_1k"),
    "produce_1k_bulk_mb_per_s": "produce 1 KiB, in bulk, MB/s",
    "consume_per_s": "consume 100 B, an object per record, records/s",
    **_cpu_titles("consume"),
    "consume_columns_per_s": "consume 100 B, in columns, records/s",
    "consume_1k_mb_per_s": "consume 1 KiB, an object per record, MB/s",
    **_cpu_titles("consume_1k"),
    "gap_s": "longest gap after `kill -9` of a leader, s",
}
_AGAINST_KAFKA = ("produce_per_s", "consume_per_s", "consume_1k_mb_per_s")
_PRODUCE_1K = ("produce_1k_mb_per_s", "produce_1k_bulk_mb_per_s")


def advantages(ours: Figures, theirs: Figures) -> Figures:
    """Return the factor by which each of Millstream's medians is better. Higher is better for
    rates, and lower for everything else."""
    factors = {}
    for measure in ours.keys() & theirs.keys():
        ratio = statistics.median(ours[measure]) / statistics.median(theirs[measure])
        factors[measure] = [ratio if measure.endswith("_per_s") else 1 / ratio]
    return factors


def rivals(columns: Mapping[str, Figures]) -> dict[str, Figures]:
    """Return, for each peer that Millstream's own clients are held to, the figures that count."""
    nats = columns.get("NATS, nats-py", {})
    kafka = columns.get("Kafka, confluent-kafka", {})
    methods = [
        runs
        for name, figures in columns.items()
        for measure, runs in figures.items()
        if name.startswith("RabbitMQ") and measure in _PRODUCE_1K
    ]
    return {
        "NATS": {measure: runs for measure, runs in nats.items() if measure.endswith("_ms")},
        "confluent-kafka on Kafka": {
            measure: runs for measure, runs in kafka.items() if measure in _AGAINST_KAFKA
        },
        "RabbitMQ's best method": (
            dict.fromkeys(_PRODUCE_1K, max(methods, key=statistics.median)) if methods else {}
        ),
    }
