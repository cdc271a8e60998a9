"""Freezes a node of an in-process cluster."""

import threading
from contextlib import contextmanager


@contextmanager
def frozen(cluster, node_id):
    """Block a node's event loop, as SIGSTOP would. Its connections stay open."""
    blocked, thawed = threading.Event(), threading.Event()
    cluster._nodes[node_id]._loop.call_soon_threadsafe(lambda: (blocked.set(), thawed.wait()))
    blocked.wait()
    try:
        yield
    finally:
        thawed.set()
