"""Finds the exception that is leaving a ``for`` loop.

Python only drops the loop's iterator, and hides the exception from the iterator's finalizer. The
exception becomes visible a moment later: in an ``except`` or ``finally`` block, in an ``__exit__``
method, or in the calling frame. A trace function waits for that moment, and then removes itself.
It therefore costs nothing while records are handled.
"""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

from millstream.opentelemetry._frames import CodePosition

# Finalizers run between two frames of an unwinding. After this many calls, the exception has gone
# to native code, such as an event loop, and the watched frames may never run again.
_CALLS_MAX = 200

#: Receives the visible exception, if any, and whether an exception may still appear elsewhere.
Observer = Callable[[BaseException | None, bool], None]


class _Watch:
    """The trace function of the looping frame and its caller."""

    def __init__(self, frame: FrameType, observer: Observer) -> None:
        self.observers = [observer]
        self._frame, self._place = frame, CodePosition.of(frame)
        self._frames = [one for one in (frame, frame.f_back) if one is not None]
        self._has_escaped = False
        self._calls = 0
        for one in self._frames:
            one.f_trace = self
        sys.settrace(self)

    def __call__(self, frame: FrameType, event: str, argument: Any) -> None:
        error = argument[1] if event == "exception" else sys.exception()
        if error is not None and self._place.has_raised(error):
            self._end(error)
        elif event == "return" and frame is self._frame:
            # An asyncio task, for example, takes the exception without running Python code.
            self._has_escaped = not CodePosition.of(frame).instruction.startswith(
                ("RETURN_", "YIELD_")
            )
        elif event == "call":
            self._calls += 1
            if self._calls > _CALLS_MAX:
                self._has_escaped = True
                self._end(None)
        elif CodePosition.of(frame).instruction != "PUSH_EXC_INFO":
            self._end(error)

    def _end(self, error: BaseException | None) -> None:
        sys.settrace(None)
        for frame in self._frames:
            frame.f_trace = None
        for observer in self.observers:
            observer(error, self._has_escaped and error is None)


def watch_unwinding(frame: FrameType, observer: Observer) -> None:
    """Call ``observer`` once the frame has gone on, or its exception is visible.

    It is never called while a debugger or a coverage tool has its own trace function.
    """
    current = sys.gettrace()
    if current is None:
        _Watch(frame, observer)
    elif isinstance(current, _Watch):  # `zip` drops several iterators.
        current.observers.append(observer)
