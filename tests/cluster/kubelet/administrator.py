"""Changes a topic's configuration repeatedly, and exits at the first change that fails.

python -m tests.cluster.kubelet.administrator TOPIC SERVERS PROPERTIES_FILE PATIENCE_MS
"""

import signal
import sys
import threading

from millstream import Admin
from millstream_server.cli.invocation.properties import read_properties_file

_PAUSE_S = 0.5


def main(topic: str, servers: str, properties: str, patience_ms: str) -> None:
    """Run until SIGTERM."""
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    config = {
        **read_properties_file(properties),
        "bootstrap.servers": servers,
        "default.api.timeout.ms": int(patience_ms),
    }
    changes = 0
    with Admin.from_config(config) as admin:
        while not stopping.wait(_PAUSE_S):
            changes += 1
            admin.alter_configs({topic: {"retention.ms": str(3_600_000 + changes)}})
    print(f"{changes} changes", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
