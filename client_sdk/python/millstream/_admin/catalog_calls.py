"""The steps that the calls for parsers and for policies share."""

from collections.abc import Iterable
from typing import Any

from millstream._admin.alerts.messages import build
from millstream._admin.operation import Operation
from millstream._client.methods import Method, Q, R
from millstream._errors import InvalidRequestError, UnsupportedError


async def call_for(feature: str, operation: Operation, method: Method[Q, R], /, **values: Any) -> R:
    """Call a service that version 0.4.0 lacks. ``feature`` is a plural, such as ``parsers``."""
    try:
        return await operation.call(method, build(method.request, **values))
    except UnsupportedError as error:
        if "retry" in error.details:  # a node that has the service explains the problem itself
            raise
        raise UnsupportedError(
            f"{feature} need brokers that are newer than version 0.4.0 ({error.message})"
        ) from None


def actions_by_name(
    names: Iterable[str], created: Iterable[str], updated: Iterable[str]
) -> dict[str, str]:
    """Return the outcome for each applied definition."""
    return {
        **dict.fromkeys(names, "unchanged"),
        **dict.fromkeys(created, "created"),
        **dict.fromkeys(updated, "updated"),
    }


def lines_to_test(lines: Iterable[str] | None) -> list[str] | None:
    """Return the lines of a trial, or None for stored lines. Raises InvalidRequestError."""
    if lines is None:
        return None
    texts = [lines] if isinstance(lines, str) else list(lines)
    if not texts:  # The broker would try stored lines instead.
        raise InvalidRequestError("there are no lines to test")
    return texts
