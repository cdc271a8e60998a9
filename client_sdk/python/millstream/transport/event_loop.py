"""Creates the event loop for Millstream's own processes and threads. It uses uvloop if that is
installed, because uvloop needs less CPU time per message."""

import asyncio
import contextlib
import functools
import sys
from collections.abc import Callable
from typing import Any

from millstream._threads import BackgroundThread, gevent_is_loaded, original


def _standard_loop() -> asyncio.AbstractEventLoop:
    if gevent_is_loaded():  # Its selector would work only in the OS thread that creates the loop.
        return asyncio.SelectorEventLoop(original("selectors", "DefaultSelector")())
    return asyncio.new_event_loop()


_fastest: Callable[[], asyncio.AbstractEventLoop] = _standard_loop

with contextlib.suppress(ImportError):
    import uvloop

    _fastest = uvloop.new_event_loop


@functools.cache
def _keep_running_loop_per_greenlet() -> None:
    """Let several loops run in the greenlets of one OS thread.

    asyncio stores the running loop and its current task per OS thread, and rejects a second one. A
    program could then use only one blocking client at a time. This saves and restores both at each
    switch.
    """
    greenlet = sys.modules["greenlet"]
    earlier_trace = greenlet.gettrace()
    swap_current_task = vars(asyncio.tasks)["_swap_current_task"]

    def on_switch(event: str, greenlets: tuple[Any, Any]) -> None:
        origin, target = greenlets
        left = asyncio._get_running_loop()
        origin.millstream_running = left, left and swap_current_task(left, None)
        loop, task = getattr(target, "millstream_running", (None, None))
        asyncio._set_running_loop(loop)
        if task is not None:
            swap_current_task(loop, task)
        if earlier_trace is not None:
            earlier_trace(event, greenlets)

    greenlet.settrace(on_switch)


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Create the fastest event loop that works in a thread that the caller starts."""
    if BackgroundThread.would_be_greenlet():
        _keep_running_loop_per_greenlet()
        return asyncio.new_event_loop()  # uvloop does not yield to gevent's other greenlets
    return _fastest()
