"""``make bench NAME=retention``: measures how fast retention frees disk space, and its effect on
appends.

First writes at full speed for SECONDS to a topic with a small ``retention.bytes``, and tracks the
disk usage. Then fills another topic with MEGABYTES, lowers its ``retention.bytes``, and measures
the time until the space is free, while appending single records.
"""

import sys
import tempfile
import threading
import time
from pathlib import Path

from millstream import Admin, NewTopic, Producer
from tests.cluster.embedded_node import EmbeddedNode
from tools.figures import integer, print_result, progress

_VALUE = b"x" * 10_000
_MB = 1_000_000
_KEPT_MB = 64
_PARTITIONS = 3
# A smaller topic has too little to free beyond the segments that retention keeps.
_MEGABYTES_MIN = 1000
_POLL_S = 0.1
_GIVE_UP_S = 120


def held_mb(node: EmbeddedNode) -> float:
    """Return the disk space that all logs use, including logs that were set aside."""
    blocks = 0
    for path in (node.folder / "data" / "log").rglob("*"):
        try:
            blocks += path.stat().st_blocks
        except FileNotFoundError:  # The file was removed in the meantime.
            continue
    return blocks * 512 / _MB


def write(node: EmbeddedNode, topic: str, *, seconds: float = 0, megabytes: int = 0) -> int:
    """Produce for ``seconds`` or until ``megabytes`` are written, and return the megabytes
    written."""
    began = time.monotonic()
    written = 0
    with Producer(bootstrap_servers=node.address, linger_ms=5, batch_size=1_000_000) as producer:
        while time.monotonic() - began < seconds or written < megabytes:
            producer.send_many(topic, [_VALUE] * 100, keys=[b"%d" % written] * 100)
            written += 1
        producer.flush()
    return written


def steady(node: EmbeddedNode, seconds: int) -> dict[str, float]:
    """Write at full speed to a topic with a small retention limit, and track the disk usage."""
    most, done = 0.0, threading.Event()

    def watch() -> None:
        nonlocal most
        while not done.wait(_POLL_S):
            most = max(most, held_mb(node))

    watcher = threading.Thread(target=watch)
    watcher.start()
    began = time.monotonic()
    written = write(node, "small", seconds=seconds)
    took = time.monotonic() - began
    done.set()
    watcher.join()
    return {
        "written_mb": written,
        "written_mb_per_s": round(written / took),
        "may_keep_mb": _KEPT_MB * _PARTITIONS,
        "held_mb_max": round(most),
    }


def backlog(node: EmbeddedNode, admin: Admin, megabytes: int) -> dict[str, float]:
    """Lower the retention limit of a large topic, and measure how fast the space is freed."""
    # Each partition keeps its retained bytes, the segment in which they begin, and the active
    # segment.
    target = held_mb(node) + 3 * _KEPT_MB * _PARTITIONS
    write(node, "large", megabytes=megabytes)
    before = held_mb(node)
    progress(f"{before:.0f} MB on the disk")
    admin.alter_configs({"large": {"retention.bytes": str(_KEPT_MB * _MB)}})
    began = time.monotonic()
    waits = []
    with Producer(bootstrap_servers=node.address, linger_ms=0) as producer:
        while (held := held_mb(node)) > target:
            if time.monotonic() - began > _GIVE_UP_S:
                raise RuntimeError(f"{held:.0f} MB are still on the disk")
            sent = time.monotonic()
            producer.send_and_wait("other", b"one")
            waits.append(time.monotonic() - sent)
        took = time.monotonic() - began
    waits.sort()
    return {
        "backlog_mb": round(before),
        "freed_after_s": round(took, 1),
        "freed_mb_per_s": round((before - held) / took),
        "append_ms_p50": round(waits[len(waits) // 2] * 1000, 1),
        "append_ms_max": round(waits[-1] * 1000, 1),
    }


def main() -> int:
    seconds, megabytes = integer("SECONDS", 20), integer("MEGABYTES", 4000)
    if megabytes < _MEGABYTES_MIN:
        sys.exit(f"MEGABYTES must be at least {_MEGABYTES_MIN}")
    with tempfile.TemporaryDirectory(prefix="millstream-retention-") as folder:
        node = EmbeddedNode(Path(folder))
        node.start()
        try:
            with Admin(bootstrap_servers=node.address) as admin:
                little = {"retention.bytes": str(_KEPT_MB * _MB)}
                admin.create_topics(
                    [
                        NewTopic("small", _PARTITIONS, configs=little),
                        NewTopic("large", _PARTITIONS, configs={"segment.bytes": "67108864"}),
                        NewTopic("other", 1),
                    ]
                )
                result = steady(node, seconds)
                progress(f"steady: {result}")
                result |= backlog(node, admin, megabytes)
        finally:
            node.stop()
    print_result(result)
    return 0


if __name__ == "__main__":
    sys.exit(main())
