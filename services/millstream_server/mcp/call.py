"""The state of one tool call: its connection settings, its deadline and its search's progress."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from millstream import SearchProgress
from millstream_server.cli.commands.alerts.options import split
from millstream_server.mcp.arguments import (
    WHOLE_RETENTION,
    Scope,
    Selection,
)
from millstream_server.mcp.report import Report, new_report


@dataclass
class ToolCall:
    """The connection settings, deadline and progress of one tool call."""

    #: The keyword arguments with which the SDK connects.
    settings: dict[str, Any]
    start_ms: int
    #: The event loop's time at which the search is stopped.
    deadline: float
    progress: SearchProgress = field(default_factory=SearchProgress)

    def options(self, scope: Scope) -> dict[str, Any]:
        """Return the arguments that all of the SDK's searches take. A partition that cannot be
        searched does not fail the call, because ``report`` states it."""
        return {
            "topics": split(scope.topics),
            "since": None if scope.since == WHOLE_RETENTION else scope.since,
            "until": scope.until,
            "allow_partial": True,
            **self.settings,
        }

    async def summarize[T](
        self, function: Callable[..., Awaitable[T]], selection: Selection, **options: Any
    ) -> T:
        """Return the result of a function such as ``async_search_counts``. Raises TimeoutError at
        the deadline."""
        async with asyncio.timeout_at(self.deadline):
            return await function(
                query=selection.query,
                on_progress=self.on_progress,
                **options,
                **self.options(selection),
            )

    def on_progress(self, progress: SearchProgress) -> None:
        """Record the progress of the search."""
        self.progress = progress

    def report(self, *, has_hits: bool) -> Report:
        """Return a report with the time range and the warnings of the search."""
        return new_report(self.progress, self.start_ms, has_hits=has_hits)
