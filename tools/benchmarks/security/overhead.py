"""Compares the rates of ``make bench NAME=throughput`` on a plain cluster with those on a secured
cluster.

The secured cluster requires a token, and enforces 1,000 ACLs and generous quotas. The clusters take
turns, so that changes in the machine's speed affect both. Each ratio is the median over the pairs
of runs, secured divided by plain.
"""

import statistics
import tempfile
from pathlib import Path
from typing import Any

from millstream_server.local_cluster import LocalCluster
from tests.security.many_rules import restricted_token
from tests.security.secured import secure_settings
from tools.benchmarks.bench import CONSUME, PRODUCE, Bench, medians
from tools.figures import progress

_REPLICAS = 3
_FIGURES = ("records_per_second", "broker_cpu_us_per_record")


def measure(records: int, repeat: int) -> list[dict[str, Any]]:
    """Return a row for each workload and record size."""
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as name:
        folder = Path(name)
        settings, admin_token = secure_settings(folder)
        with (
            LocalCluster.create(folder / "plain", coordinators=1) as plain,
            LocalCluster.create(folder / "secured", coordinators=1, config=settings) as secured,
        ):
            plain.start()
            secured.start()
            token_file = folder / "token"
            token_file.write_text(restricted_token(secured, admin_token, "bench-"))
            benches = Bench(plain, _REPLICAS), Bench(secured, _REPLICAS, token_file)
            return [
                _compare(benches, workload, repeat, size, count)
                for size, count in ((100, records), (1024, records // 5))
                for workload in PRODUCE + CONSUME
            ]


def _compare(
    benches: tuple[Bench, Bench], workload: str, repeat: int, size: int, records: int
) -> dict[str, Any]:
    runs: dict[Bench, list[dict[str, Any]]] = {bench: [] for bench in benches}
    for number in range(repeat):
        for bench in reversed(benches) if number % 2 else benches:
            runs[bench].append(bench.run(workload, "page_cache", size=size, records=records))
    plain, secured = runs.values()
    row: dict[str, Any] = {"client": workload, "workload": f"{size} B"}
    for figure in _FIGURES:
        ratios = [ours[figure] / base[figure] for base, ours in zip(plain, secured, strict=True)]
        row[f"plain_{figure}"] = medians(plain)[figure]
        row[f"secured_{figure}"] = medians(secured)[figure]
        row[f"ratio_{figure}"] = round(statistics.median(ratios), 3)
    progress("  ".join(f"{key}={value}" for key, value in row.items()))
    return row
