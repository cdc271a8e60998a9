"""Frees the memory that a handled exception refers to.

A traceback refers to the local variables of every function that the exception has passed, and so to
the request. If one of them also refers to the exception, for example through a future, only the
cycle collector can free the request. It counts objects and not bytes, so it may not run before
gigabytes have accumulated.
"""

import asyncio
from typing import Any


def without_tracebacks[Error: BaseException](error: Error) -> Error:
    """Remove the tracebacks of an exception and of all that led to it, and return the exception.
    Call this where the error of a request is handled or stored."""
    pending: list[BaseException | None] = [error]
    seen: set[int] = set()
    while pending:
        current = pending.pop()
        if current is not None and id(current) not in seen:
            seen.add(id(current))
            current.__traceback__ = None
            # ``raise ... from None`` only hides the context.
            pending += (current.__context__, current.__cause__)
            if isinstance(current, BaseExceptionGroup):
                pending += current.exceptions
    return error


def release_traceback(finished: asyncio.Future[Any]) -> None:
    """Remove the tracebacks of a task that has failed. A task has a reference of
    its own to the traceback, until its result is requested."""
    try:
        finished.result()
    except Exception as error:  # noqa: BLE001 - the task keeps its error
        without_tracebacks(error)
