"""The searches that add details to the preview of a policy."""

import time
from collections.abc import Callable
from dataclasses import dataclass, fields
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from millstream_server.cli.invocation.invocation import Invocation

if TYPE_CHECKING:
    from millstream import Policy, SearchProgress

T = TypeVar("T")


def remaining_s(deadline_s: float) -> float:
    """Return the time until a value of ``time.monotonic``. Raises TimedOutError."""
    from millstream import TimedOutError

    if (left_s := deadline_s - time.monotonic()) <= 0:
        raise TimedOutError("the time for previews has run out")
    return left_s


@dataclass
class PreviewSearches:
    """Searches the topics of a policy until a deadline. The methods raise MillstreamError."""

    invocation: Invocation
    policy: "Policy"
    since: str | None
    deadline_s: float

    def lines_by_topic(self, query: str) -> dict[str, int]:
        """Count the lines that match a query."""
        from millstream import search_counts

        counts = self._summary(search_counts, query, by="@topic")
        return {count.values[0]: count.count for count in counts}

    def field_names(self) -> list[str]:
        """Return the fields of the lines that the policy selects."""
        from millstream import search_fields

        return [field.name for field in self._summary(search_fields, self.policy.where, top=0)]

    def _summary(self, summarize: Callable[..., T], query: str, **options: Any) -> T:
        def check_deadline(_: "SearchProgress") -> None:
            remaining_s(self.deadline_s)

        options |= {"since": self.since, "on_progress": check_deadline}
        return summarize(self._entries, query, **options, **self._settings())

    @cached_property
    def _entries(self) -> list[str]:
        """A search rejects an entry without a topic, but a policy may precede its topics."""
        return list(filter(self._selects_topic, self.policy.topics))

    def _selects_topic(self, entry: str) -> bool:
        from millstream import UnknownTopicError, search

        try:
            list(search([entry], limit=0, **self._settings()))
        except UnknownTopicError:
            return False
        return True

    def _settings(self) -> dict[str, Any]:
        config = self.invocation.client_config()
        limit_ms = 1 + round(1000 * remaining_s(self.deadline_s))
        settings = {field.name: getattr(config, field.name) for field in fields(config)}
        return settings | {"default_api_timeout_ms": limit_ms, "request_timeout_ms": limit_ms}
