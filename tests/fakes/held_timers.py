"""Lets a test decide when a time limit expires, on any event loop of the process."""

import asyncio
from functools import partial

import uvloop

#: Set a time limit to this value. It then expires only when the test calls ``expire``.
HELD_S = 98_765


class HeldTimers:
    """Records the timers that are started with the delay ``HELD_S``."""

    def __init__(self, monkeypatch):
        self._timers = []
        for kind in (asyncio.BaseEventLoop, uvloop.Loop):
            monkeypatch.setattr(kind, "call_later", self._recording(kind.call_later))

    def __len__(self):
        """Return the number of timers that were started, including the cancelled ones."""
        return len(self._timers)

    def expire(self):
        """Run the callback of each timer that is not cancelled, on its own event loop."""
        for loop, timer, callback in self._timers:
            loop.call_soon_threadsafe(_run, timer, callback)

    def _recording(self, call_later):
        def record(loop, delay, callback, *arguments, **options):
            timer = call_later(loop, delay, callback, *arguments, **options)
            if delay == HELD_S:
                self._timers.append((loop, timer, partial(callback, *arguments)))
            return timer

        return record


def _run(timer, callback):
    if not timer.cancelled():
        timer.cancel()
        callback()
