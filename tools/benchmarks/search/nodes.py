"""Runs a node, and waits for the work that a server does in the background."""

import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic
from tests.cluster import scraping
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import wait_until
from tools.figures import progress

SEALING_TIMEOUT_S = 1800
# With default settings, a broker seals and merges the end of a log after 15 quiet seconds.
_QUIET_S = 20
# A smaller end may stay unsealed for minutes.
_TAIL_BYTES = 2 << 20
# The metadata log and checkpoints grow by less than this.
_NOISE_BYTES = 16 << 10
# The broker needs up to 40 ms to list its metrics, and that counts as CPU time of the loading.
_SCRAPE_PAUSE_S = 10


@contextmanager
def running_node(**settings: Any) -> Iterator[EmbeddedNode]:
    """Run a node in a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
        node = EmbeddedNode(Path(folder), **settings)
        try:
            node.start()
            yield node
        finally:
            node.stop()


def new_topic(address: str, name: str, partitions: int = 0) -> str:
    """Create a topic, and return its name. It is sealed if the name is that of a log topic."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(name, partitions)])
        admin.wait_for_topics([name])
    return name


def folder_bytes(folder: Path) -> int:
    """Return the size of all files below a folder."""
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_size
    return total


def backlog_bytes(admin_port: int) -> float:
    """Return the size of the records that a broker has yet to seal."""
    return sum(scraping.values(admin_port, "millstream_seal_backlog_bytes"))


def has_backlog(admin_port: int) -> bool:
    """True if a broker has records to seal."""
    return backlog_bytes(admin_port) > _TAIL_BYTES


def wait_for_merges(folder: Path) -> None:
    """Wait until the size of a server's data has stopped changing."""
    progress("waiting for the work in the background")
    size_bytes, changed_s = folder_bytes(folder), time.monotonic()

    def is_quiet() -> bool:
        nonlocal size_bytes, changed_s
        if abs((current_bytes := folder_bytes(folder)) - size_bytes) > _NOISE_BYTES:
            size_bytes, changed_s = current_bytes, time.monotonic()
        return time.monotonic() - changed_s >= _QUIET_S

    wait_until(is_quiet, "the end of merges", 0.5, SEALING_TIMEOUT_S)


def wait_for_sealing(folder: Path, admin_port: int, tail_bytes: int = _TAIL_BYTES) -> None:
    """Wait until a broker has sealed and merged its logs, except for at most ``tail_bytes``."""

    def is_sealed() -> bool:
        return backlog_bytes(admin_port) <= tail_bytes

    while True:
        wait_until(is_sealed, "the end of sealing", _SCRAPE_PAUSE_S, SEALING_TIMEOUT_S)
        wait_for_merges(folder)
        # The metric is up to a second old, so the first wait may have missed the last records.
        if is_sealed():
            return
