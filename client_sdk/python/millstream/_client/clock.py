"""The SDK's only access to the system's clocks and to randomness. Tests pass in fakes."""

import random
import sys
import time
from collections.abc import Callable
from typing import Any, Protocol

from millstream._client.retry import Random


class Clock(Protocol):
    """A monotonic clock for waits and deadlines, and a wall clock for record timestamps."""

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary moment; never goes backwards."""

    def wall_s(self) -> float:
        """Seconds since the Unix epoch. This clock may jump."""


def _real(name: str) -> Any:
    """Return the original function of the ``time`` module, even if freezegun has replaced it."""
    frozen = sys.modules.get("freezegun.api")
    return getattr(frozen, f"real_{name}", None) or getattr(time, name)


class Real:
    """Clocks that keep running while freezegun stops time in a test, so that waits still finish.

    They are class attributes, because freezegun replaces only module attributes.
    """

    monotonic: Callable[[], float] = staticmethod(_real("monotonic"))
    monotonic_ns: Callable[[], int] = staticmethod(_real("monotonic_ns"))


class SystemClock:
    """The clocks of the operating system."""

    wall_s = staticmethod(time.time)

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary moment; never goes backwards."""
        return Real.monotonic_ns() // 1_000_000


def system_random() -> Random:
    """A separate random generator, so that it shares no state with the application's."""
    return random.Random()
