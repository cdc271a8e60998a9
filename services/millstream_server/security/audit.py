"""Writes failed logins and denials to the audit log, at a limited rate, and counts all of them."""

import asyncio
from collections.abc import Callable, Hashable
from typing import Any

import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream_server.runtime.rpc.audit import clipped, user_fields
from millstream_server.runtime.rpc.callers import Caller

_log = structlog.get_logger("audit")
PERIOD_S = 10.0
#: The lines per period, for failed logins and for denials separately.
LINES_MAX = 100


class _LimitedLines:
    """Writes each distinct line once per period, and then reports how many were left out."""

    def __init__(self, event: str) -> None:
        self._event = event
        self._written: set[Hashable] = set()
        self._omitted = 0

    def write(self, key: Hashable, **fields: Any) -> None:
        if key in self._written or len(self._written) >= LINES_MAX:
            self._omitted += 1
            return
        if not self._written:
            asyncio.get_running_loop().call_later(PERIOD_S, self._end_period)
        self._written.add(key)
        _log.warning(self._event, **fields)

    def _end_period(self) -> None:
        if self._omitted:
            _log.warning("audit lines omitted", kind=self._event, count=self._omitted)
        self._written.clear()
        self._omitted = 0


class SecurityAudit:
    """Failed logins have their own limit, so that a flood of them cannot hide denials."""

    def __init__(
        self,
        registry: CollectorRegistry,
        is_admin_token: Callable[[str], bool] = lambda text: False,
    ) -> None:
        self._is_admin_token = is_admin_token
        self._logins = _LimitedLines("login failed")
        self._denials = _LimitedLines("access denied")
        self._failed_logins = Counter(
            "millstream_login_failures", "Failed logins.", ("method",), registry=registry
        )
        self._denied = Counter(
            "millstream_denials",
            'Operations that the ACLs deny. With enforced="false", the node is in audit mode and '
            "has allowed them.",
            ("operation", "enforced"),
            registry=registry,
        )

    def login_failed(
        self, caller: Caller, method: str, user: str, reason: str, token_id: str = ""
    ) -> None:
        """Report a failed login. ``user`` is the name that the client claimed, if any, and
        ``token_id`` the id of the API token that it sent."""
        self._failed_logins.labels(method).inc()
        # A client may have sent its token in place of the user name.
        is_secret = user.startswith(("mst_", "eyJ")) or self._is_admin_token(user)
        user = "(a token)" if is_secret else clipped(user)
        self._logins.write(
            (user, caller.host, method, reason, token_id),
            who=user or caller.address,
            address=caller.address,
            method=method,
            reason=clipped(reason),
            **({"token_id": token_id} if token_id else {}),
        )

    def denied(
        self, caller: Caller, action: str, operation: str, resource: str, *, enforced: bool
    ) -> None:
        """Report an operation that the ACLs deny. ``action`` names the RPC or the Kafka request."""
        self._denied.labels(operation, str(enforced).lower()).inc()
        resource = clipped(resource)
        self._denials.write(
            (caller.principal, caller.groups, caller.host, operation, resource),
            who=caller.principal or caller.address,
            address=caller.address,
            action=action,
            operation=operation,
            resource=resource,
            result="denied" if enforced else "would be denied",
            **user_fields(caller),
        )
