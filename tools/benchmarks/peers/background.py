"""Runs work for a blocking client in a background thread."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_TIMEOUT_S = 30


@contextmanager
def in_background(work: Callable[[threading.Event, threading.Event], None]) -> Iterator[None]:
    """Run ``work(ready, over)`` in a thread. ``work`` must set ``ready`` when the caller may
    continue, and return soon after ``over`` is set. Raises TimeoutError."""
    ready, over = threading.Event(), threading.Event()
    thread = threading.Thread(target=work, args=(ready, over), daemon=True)
    thread.start()
    try:
        if not ready.wait(_TIMEOUT_S):
            raise TimeoutError("the client's background thread did not become ready")
        yield
    finally:
        over.set()
        thread.join(_TIMEOUT_S)
