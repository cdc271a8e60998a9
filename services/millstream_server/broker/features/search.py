"""The interface of searches."""

from typing import Protocol

from millstream_server.runtime.rpc.table import CallTable


class SearchFeature(Protocol):
    """Serves searches: it merges the scans of all leaders, and scans the logs of this broker."""

    def register(self, table: CallTable) -> None:
        """Add the services for searches to a table of calls."""

    def restart_workers(self) -> None:
        """Discard the records that the worker processes have in memory."""

    async def close(self) -> None:
        """Stop the worker processes."""
