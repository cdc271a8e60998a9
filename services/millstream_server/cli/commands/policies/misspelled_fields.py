"""Finds the fields of a mask that the stored lines spell differently."""

from collections.abc import Iterator, Sequence
from dataclasses import fields
from difflib import get_close_matches
from typing import TYPE_CHECKING

from millstream_server.cli.commands.policies.time_limits import remaining_s
from millstream_server.cli.invocation.invocation import Invocation

if TYPE_CHECKING:
    from millstream import Policy, SearchProgress

_SIMILARITY_MIN = 0.8


def stored_field_names(
    invocation: Invocation, topics: Sequence[str], query: str, since: str | None, deadline_s: float
) -> list[str]:
    """Return the fields of the lines that match a query. Raises MillstreamError."""
    from millstream import search_fields

    def check_deadline(_: "SearchProgress") -> None:
        remaining_s(deadline_s)

    config = invocation.client_config()
    limit_ms = 1 + round(1000 * remaining_s(deadline_s))
    settings = {field.name: getattr(config, field.name) for field in fields(config)}
    settings |= {"default_api_timeout_ms": limit_ms, "request_timeout_ms": limit_ms}
    found = search_fields(topics, query, top=0, since=since, on_progress=check_deadline, **settings)
    return [field.name for field in found]


def misspelled_fields(policy: "Policy", known: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each masked field that no line has, if a line has a similar one."""
    # A mask finds a field at any depth.
    names = {name.lower() for path in known for name in (path, *path.split("."))}
    for field in policy.mask_fields:
        similar = get_close_matches(field.lower(), sorted(names), cutoff=_SIMILARITY_MIN)
        if similar and field.lower() not in names:
            yield f"No searched line has the field {field}. Did you mean {' or '.join(similar)}?"
