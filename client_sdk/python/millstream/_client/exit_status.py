"""Makes an exiting process fail, although an exit function cannot set the exit status.

``os._exit`` would skip the other exit functions, and lose the buffers of open files. But Python
exits with status 120 if it cannot flush a standard stream after all exit functions have run, as
the documentation of ``sys.exit`` says. Records that were lost are a failure of the same kind.
"""

import sys
from typing import Any


class _UnflushableStream:
    """Stands for ``sys.stderr`` until Python's last flush, which fails."""

    closed = False

    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        is_last = sys.is_finalizing()
        if is_last:
            sys.stderr = self._stream
        if self._stream is not None:
            self._stream.flush()
        if is_last:
            raise OSError("records were not delivered")


def fail_at_exit() -> None:
    """Exit with status 120, unless an uncaught exception already decides the status."""
    if not hasattr(sys, "last_exc"):
        sys.stderr = _UnflushableStream(sys.stderr)
