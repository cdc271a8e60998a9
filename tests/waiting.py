"""Waits for a condition: ``wait_until(condition)``, or in asyncio, ``await until(condition)``."""

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any

# This only stops a test that hangs. Some tests wait for a minute of work on a busy machine.
LIMIT_S = 90
# Names the condition in the error. A function can describe the state at the time of the timeout.
Subject = str | Callable[[], str]


def wait_until(
    condition: Callable[[], Any],
    subject: Subject = "a condition",
    pause_s: float | None = None,
    timeout_s: float | None = LIMIT_S,
) -> Any:
    """Call ``condition`` until its result is true, and return the result. Raises TimeoutError.

    By default, the pause between calls grows from 5 to 50 ms. A condition that opens a client or
    runs a command needs a longer ``pause_s``, or it takes the CPU from the nodes that it waits for.
    """
    begin_s = time.monotonic()
    while not (result := condition()):
        waited_s = time.monotonic() - begin_s
        _check_timeout(waited_s, timeout_s, subject)
        time.sleep(min(0.005 + waited_s / 10, 0.05) if pause_s is None else pause_s)
    return result


async def until(
    condition: Callable[[], Any],
    subject: Subject = "a condition",
    pause_s: float = 0.001,
    timeout_s: float | None = LIMIT_S,
) -> Any:
    """Like ``wait_until``, but let other tasks run. ``condition`` may be a coroutine function."""
    loop = asyncio.get_running_loop()
    begin_s, is_async = loop.time(), inspect.iscoroutinefunction(condition)
    while not (result := await condition() if is_async else condition()):
        _check_timeout(loop.time() - begin_s, timeout_s, subject)
        await asyncio.sleep(pause_s)
    return result


def _check_timeout(waited_s: float, timeout_s: float | None, subject: Subject) -> None:
    if timeout_s is not None and waited_s >= timeout_s:
        raise TimeoutError(
            f"timed out after {timeout_s:g} s: {subject() if callable(subject) else subject}"
        )
