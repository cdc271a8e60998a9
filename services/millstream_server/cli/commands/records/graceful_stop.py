"""Delays Ctrl-C and SIGTERM until ``produce`` has sent the last lines of its pipe.

The program that writes to the pipe usually receives the same signal, and logs its shutdown. A
thread keeps the deadlines, because the main thread may be blocked in the producer.
"""

import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from time import monotonic, sleep
from types import FrameType
from typing import Any, Self

from millstream.shared.wording import plural
from millstream_server.cli.commands.records.input_source import InputSource
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation

# Half of the time after which `docker stop` kills a container.
_READ_S = 5.0
# A stop that takes longer than this is explained.
_NOTICE_S = 1.0
# Wrappers such as timeout(1) signal both the process and its group, which counts as one signal.
DUPLICATE_S = 0.25
# Further signals are ignored for this long, so that they do not suppress the count of lost lines.
_REPORT_S = 3.0
_POLL_S = 0.05


class GracefulStop:
    """A context in which only a second signal, or the timeout after the first, raises
    KeyboardInterrupt. It has no effect if the input is a file or a terminal."""

    def __init__(self, invocation: Invocation, source: InputSource) -> None:
        self._invocation = invocation
        self._source = source
        #: Returns the number of unacknowledged lines. Another thread calls it.
        self.count_waiting: Callable[[], int] = lambda: 0
        #: The first signal, or 0.
        self.signal_number = 0
        self._previous_handlers: dict[int, Callable[[int, FrameType | None], Any]] = {}
        self._ignored_until_s = 0.0
        self._is_finished = False
        # Unlike an Event, this queue is safe to use in a signal handler.
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        self._thread = threading.Thread(target=self._keep_deadlines, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        if self._source.is_pipe and threading.current_thread() is threading.main_thread():
            for number in (signal.SIGINT, signal.SIGTERM):
                if callable(handler := signal.getsignal(number)):  # An ignored signal stays so.
                    self._previous_handlers[number] = handler
                    signal.signal(number, self._on_signal)
        return self

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> None:
        """Pass the first signal to its previous handler, which determines the exit code."""
        self.finish()
        self._wakeups.put(None)
        self._thread.join()
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)
        if self.signal_number:
            if isinstance(error, Exception):
                self._warn(error.message if isinstance(error, CommandError) else str(error))
            self._previous_handlers[self.signal_number](self.signal_number, None)

    def finish(self) -> None:
        """Cancel the timeout, because only the report remains."""
        self._ignored_until_s = monotonic() + _REPORT_S
        self._is_finished = True

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if not self.signal_number:
            self.signal_number = number
            self._ignored_until_s = monotonic() + DUPLICATE_S
            self._wakeups.put(None)
        elif monotonic() >= self._ignored_until_s:
            self.finish()
            raise KeyboardInterrupt

    def _keep_deadlines(self) -> None:
        self._wakeups.get()
        source, timeout_s = self._source, self._invocation.timeout_s
        if self._wait(_NOTICE_S) and source.has_writer:
            self._explain(f"reading until the program exits, for up to {_READ_S:g}s")
            self._wait(_READ_S - _NOTICE_S, lambda: source.has_writer)
            if source.has_writer:
                source.abandon()
            self._wait(_NOTICE_S)
        self._explain(f"waiting up to {timeout_s:g}s (--timeout) for the cluster")
        if self._wait(timeout_s):
            if sys.platform == "win32":
                signal.raise_signal(self.signal_number)
            else:  # Only a signal to the main thread interrupts its system call.
                signal.pthread_kill(threading.main_thread().ident or 0, self.signal_number)

    def _wait(self, duration_s: float, condition: Callable[[], bool] = lambda: True) -> bool:
        """Wait while the condition holds. Returns False if the command has finished."""
        deadline_s = monotonic() + duration_s
        while not self._is_finished and condition() and monotonic() < deadline_s:
            sleep(_POLL_S)
        return not self._is_finished

    def _explain(self, activity: str) -> None:
        count = self.count_waiting()
        # Even -q shows the count, because SIGKILL may follow before the final report.
        if self._is_finished or (self._invocation.output.quiet and not count):
            return
        if count:
            activity = f"{count} {plural(count, 'line is', 'lines are')} buffered; {activity}"
        self._warn(f"stopping: {activity}; a second Ctrl-C or SIGTERM discards the unsent lines")

    def _warn(self, text: str) -> None:
        with suppress(OSError):  # The signal may have stopped the reader of stderr too.
            self._invocation.output.warn(f"millstream: {text}")
