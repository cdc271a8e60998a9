"""The metrics and the log line for clients that exceed a quota."""

import asyncio

import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream_metadata.security_state import QuotaEntity
from millstream_server.runtime.rpc.audit import clipped

_log = structlog.get_logger()
#: The users that get a label of their own. Later users share ``OTHERS``.
USERS_MAX = 100
OTHERS = "(others)"
_LOG_PERIOD_S = 60.0
_LINES_MAX = 20


class QuotaReports:
    """Logs each exceeded quota once per period."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._delayed = Counter(
            "millstream_quota_throttled_seconds",
            "Time during which requests of a user waited for a quota.",
            ("quota", "user"),
            registry=registry,
        )
        self._rejected = Counter(
            "millstream_quota_rejections",
            "Requests and connections that were rejected because a quota was exceeded.",
            ("quota", "user"),
            registry=registry,
        )
        self._users: set[str] = set()
        self._logged: set[tuple[str, QuotaEntity]] = set()

    def delayed(self, quota: str, owner: QuotaEntity, limit: float, seconds: float) -> None:
        """Report that requests have waited."""
        self._delayed.labels(quota, self._label(owner)).inc(seconds)
        self._write(quota, owner, limit)

    def rejected(self, quota: str, owner: QuotaEntity, limit: float) -> None:
        """Report a rejected request or connection."""
        self._rejected.labels(quota, self._label(owner)).inc()
        self._write(quota, owner, limit)

    def _label(self, owner: QuotaEntity) -> str:
        user = owner.user or ""
        if len(self._users) < USERS_MAX:
            self._users.add(user)
        return user if user in self._users else OTHERS

    def _write(self, quota: str, owner: QuotaEntity, limit: float) -> None:
        if (quota, owner) in self._logged or len(self._logged) >= _LINES_MAX:
            return
        if not self._logged:
            asyncio.get_running_loop().call_later(_LOG_PERIOD_S, self._logged.clear)
        self._logged.add((quota, owner))
        names = {"who": owner.user, "client_id": owner.client_id}
        fields = {key: clipped(name) for key, name in names.items() if name is not None}
        _log.warning("quota exceeded", **fields, quota=quota, limit=limit)


def describe(owner: QuotaEntity) -> str:
    """Name the owner of a quota, for a message."""
    parts = [] if owner.user is None else [f"User:{clipped(owner.user)}"]
    if owner.client_id is not None:
        parts.append(f"client id {clipped(owner.client_id)!r}")
    return " with ".join(parts)
