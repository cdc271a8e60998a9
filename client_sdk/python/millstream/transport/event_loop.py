"""The event loop of our own processes and threads: uvloop's where it is installed, because it takes
less processor time for each message."""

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
    """Make one."""
    if threads_are_greenlets():
        return asyncio.new_event_loop()  # gevent does not know uvloop, which would stop all else
    return _fastest()
