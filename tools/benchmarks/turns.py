"""``python -m tools.benchmarks.turns``: the rows of ``make bench`` that compare Go with Python.

The clients alternate after every run, so that changes in the machine's speed affect them equally.
The minimal client in ``raw_client`` is also measured. Variables: RECORDS, SIZE (bytes), REPEAT.
"""

import tempfile
from pathlib import Path

from millstream_server.local_cluster.supervisor import LocalCluster
from tests.sdks.languages import build
from tools.benchmarks.bench import Bench, medians
from tools.benchmarks.go_client import COUNTERPARTS, GO_CONSUME, GO_PRODUCE
from tools.benchmarks.raw_client import RAW_CONSUME, RAW_PRODUCE
from tools.figures import integer, print_result, progress


def take_turns(bench, clients, repeat, parameters):
    """A row for each client, compared with the first."""
    runs = {client: [] for client in clients}
    for _ in range(repeat):
        # Python produces last, so consumers read its records, as in `make bench`.
        for client in reversed(clients):
            runs[client].append(bench.run(client, "page_cache", **parameters))
    rows = [{"client": client, **medians(runs[client])} for client in clients]
    for row in rows:
        row["ratio_to_python"] = round(row["records_per_second"] / rows[0]["records_per_second"], 2)
        progress("  ".join(f"{key}={value}" for key, value in row.items()))
    return rows


def main():
    parameters = {"records": integer("RECORDS", 60_000), "size": integer("SIZE", 1024)}
    repeat = integer("REPEAT", 7)
    build("go", "bench")
    with (
        tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder,
        LocalCluster.create(Path(folder) / "cluster", coordinators=1) as cluster,
    ):
        cluster.start()
        bench = Bench(cluster, replicas=3)
        rows = []
        for go, raw in ((GO_PRODUCE, RAW_PRODUCE), (GO_CONSUME, RAW_CONSUME)):
            rows += take_turns(bench, (COUNTERPARTS[go], go, raw), repeat, parameters)
    print_result({**parameters, "repeat": repeat, "rows": rows})


if __name__ == "__main__":
    main()
