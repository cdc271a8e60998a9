"""Creates the event loop for Millstream's own processes and threads. It uses uvloop if that is
installed, because uvloop needs less CPU time per message."""

import asyncio
import contextlib
import sys
from collections.abc import Callable

_fastest: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop

with contextlib.suppress(ImportError):
    import uvloop

    _fastest = uvloop.new_event_loop


def threads_are_greenlets() -> bool:
    """True if gevent has replaced threads. They then share one OS thread, and survive a fork."""
    gevent = sys.modules.get("gevent.monkey")
    return gevent is not None and bool(gevent.is_module_patched("threading"))


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Create the fastest event loop that works in this process."""
    if threads_are_greenlets():
        return asyncio.new_event_loop()  # uvloop does not yield to gevent's other greenlets
    return _fastest()
