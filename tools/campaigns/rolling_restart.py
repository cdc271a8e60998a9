"""``make campaign NAME=rolling-restart``: restarts every node of a cluster in turn while a client
writes with acks=all. As in Kubernetes, each node gets SIGTERM, is started, and must become ready.

Each broker returns with an empty disk, so it must replicate MEGABYTES before the next one may stop.
Prints how many partitions were below ``min.insync.replicas`` or had no leader for longer than an
election takes, the longest write, and the numbers of acknowledged and lost records.
"""

import sys
import tempfile
from pathlib import Path
from typing import Any

from tests.cluster.rolling_restart import roll
from tools.figures import integer, print_result


def main() -> int:
    megabytes, per_second = integer("MEGABYTES", 1500), integer("RATE", 200)
    with tempfile.TemporaryDirectory(prefix="millstream-rolling-") as folder:
        outcome = roll(Path(folder), megabytes, per_second)
    result: dict[str, Any] = vars(outcome)
    print_result({"megabytes": megabytes, "records_per_second": per_second, **result})
    return 0 if outcome.is_good else 1


if __name__ == "__main__":
    sys.exit(main())
