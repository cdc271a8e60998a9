"""Detects reentrant calls, made by a signal handler, a finalizer or the application's code."""

from types import CodeType, FrameType


def is_running(codes: tuple[CodeType, ...], frame: FrameType | None) -> bool:
    """Return True if one of these functions is on the call stack that ends at ``frame``."""
    while frame is not None:
        if frame.f_code in codes:
            return True
        frame = frame.f_back
    return False
