"""Distinguishes the SDK's stack frames from the application's."""

from types import FrameType


def is_sdk_frame(frame: FrameType) -> bool:
    """True if a frame runs the SDK's own code."""
    return str(frame.f_globals.get("__name__")).startswith("millstream.")
