"""The steps that the calls for alerts, dashboards, parsers, policies, queues and schemas share."""

from collections.abc import Iterable, Mapping
from typing import Any

from google.protobuf.message import Message

from millstream._admin.alerts.messages import build
from millstream._admin.operation import Operation
from millstream._errors import InvalidRequestError, QuerySyntaxError
from millstream.shared.rpc_method import Method


async def call_for[Q: Message, R: Message](
    operation: Operation,
    method: Method[Q, R],
    group: str | None = None,
    /,
    **values: Any,
) -> R:
    """Call a method with these fields. With a ``group``, the call goes to its coordinator."""
    try:
        request = build(method.request, **values)
        if group is None:
            return await operation.call(method, request)
        return await operation.call_group(group, method, request)
    except InvalidRequestError as error:
        if "position" not in error.details:
            raise
        raise QuerySyntaxError(error.message, details=error.details) from None


def known_revisions(revisions: Mapping[str, int] | None) -> dict[str, int]:
    """Omit the revision 0, which sets no condition. Raises InvalidRequestError."""
    if not isinstance(revisions, Mapping | None):
        raise InvalidRequestError("revisions must map the name of each item to its revision")
    return {name: revision for name, revision in (revisions or {}).items() if revision}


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
