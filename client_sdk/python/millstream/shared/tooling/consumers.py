"""Adjusts a command's consumer."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from millstream import Consumer


def raise_storage_errors(consumer: "Consumer") -> None:
    """Let a poll fail when a broker cannot read its disk or the archive, instead of retrying."""
    consumer._client._core.fetcher.retries_storage_errors = False
