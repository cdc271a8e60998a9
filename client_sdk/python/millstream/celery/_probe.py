"""Finds out whether a broker responds right now."""

from millstream._admin.sync_admin import Admin
from millstream.celery._deadlines import Deadline, SharedCalls
from millstream.celery._settings import BrokerSettings

# Enough to try the other nodes, and few enough to report refused connections within a second.
_RETRIES = 5


class Probe:
    """Keeps its connection, so that a check costs one request. It is thread-safe."""

    def __init__(self, settings: BrokerSettings, timeout_s: float) -> None:
        timeout_ms = int(timeout_s * 1000)
        self._config = {
            **settings.client,
            "default.api.timeout.ms": timeout_ms,
            "request.timeout.ms": max(1, timeout_ms // 2),  # The first node may be frozen.
            "retries": _RETRIES,
        }
        self._calls = SharedCalls()
        self._admin: Admin | None = None

    def check(self, deadline: Deadline) -> None:
        """Raise MillstreamError unless a broker responds."""
        self._calls.run("check", self._ask, deadline)

    def close(self) -> None:
        """Disconnect."""
        if self._admin is not None:
            self._admin.close()

    def _ask(self) -> None:
        if self._admin is None:
            self._admin = Admin(self._config)
        self._admin.describe_cluster()
