"""A broker's own part in backups, restores and erasures, for metrics and health."""

from collections.abc import Awaitable, Callable

from millstream_server.storage.model.log_key import LogKey


class BackupProgress:
    """The event loop writes these attributes, and any thread may read them."""

    def __init__(self) -> None:
        # Why the last round that this broker drove failed, and why it cannot delete garbage.
        self.error = self.cleanup_error = ""
        self.failures = 0
        # Why a replica's restore or erasure makes no progress.
        self.restore_errors: dict[LogKey, str] = {}
        self.erasure_errors: dict[LogKey, str] = {}
        # ``Driver.run_now``, if the broker has an archive.
        self.run_now: Callable[[], Awaitable[None]] | None = None
