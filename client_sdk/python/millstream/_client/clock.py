"""The SDK's only access to the system's clocks and to randomness. Tests pass in fakes."""

import random
import time
from collections.abc import Callable
from importlib.machinery import BuiltinImporter
from importlib.util import module_from_spec
from types import ModuleType
from typing import Protocol

from millstream._client.retry import Random


class Clock(Protocol):
    """A monotonic clock for waits and deadlines, and a wall clock for record timestamps."""

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary moment; never goes backwards."""

    def wall_s(self) -> float:
        """Seconds since the Unix epoch. This clock may jump."""


def _own_time_module() -> ModuleType:
    """Load a private instance of the ``time`` module, which no test library has patched."""
    spec = BuiltinImporter.find_spec("time")
    assert spec is not None
    module = module_from_spec(spec)
    BuiltinImporter.exec_module(module)
    return module


_time = _own_time_module()


class Real:
    """Clocks that keep running while a test has stopped the time, so that waits still finish."""

    monotonic: Callable[[], float] = staticmethod(_time.monotonic)
    monotonic_ns: Callable[[], int] = staticmethod(_time.monotonic_ns)


class SystemClock:
    """The clocks of the operating system."""

    wall_s = staticmethod(time.time)

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary moment; never goes backwards."""
        return Real.monotonic_ns() // 1_000_000


def system_random() -> Random:
    """A separate random generator, so that it shares no state with the application's."""
    return random.Random()
