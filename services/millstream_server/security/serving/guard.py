"""Admits the callers of a node, and ends their calls and connections when they lose access."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry, Gauge

from millstream_metadata.delta import Delta
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.runtime.rpc.callers import Caller, Context
from millstream_server.runtime.rpc.gate import ACCESS_LOST
from millstream_server.runtime.rpc.rows import MethodRow
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.audit import SecurityAudit
from millstream_server.security.authentication.authenticator import Authenticator
from millstream_server.security.authentication.tokens import hash_of
from millstream_server.security.authorization.authorizer import Authorizer, CallAccess
from millstream_server.security.config import SecurityConfig
from millstream_server.security.quotas.accounts import Accounts

if TYPE_CHECKING:
    from millstream_server.security.authentication.jwt.logins import JwtLogins

# How often open calls are checked for expired credentials. A change of the metadata is handled
# by the next check too, so that many changes in a row cost as much as one.
_REVIEW_S = 0.5
# In audit mode, an open stream is logged again after this many reviews. Otherwise the log would go
# quiet although enforcement would cut off a client that only reads.
_REVIEWS_PER_REPORT = 60
# Anyone can cause a read barrier with wrong credentials, so the barriers of logins are paced.
_LOGIN_BARRIER_INTERVAL_S = 0.05

End = Callable[[ServiceError], None]


class Guard:
    """Implements ``CallGate``. One per node, on the event loop."""

    def __init__(
        self,
        config: SecurityConfig,
        plane: MetadataPlane,
        clock: Clock,
        metrics: CollectorRegistry,
        jwts: "JwtLogins | None",
    ) -> None:
        self.config = config
        self.images = FreshImages(plane)
        audit = SecurityAudit(metrics, lambda text: hash_of(text) == config.admin_token_hash)
        login_images = FreshImages(plane, _LOGIN_BARRIER_INTERVAL_S)
        self.authenticator = Authenticator(config, plane, login_images, clock, audit, jwts)
        self.authorizer = Authorizer(config, plane, self.images, audit)
        self.accounts = Accounts(metrics)
        self.accounts.update(plane.image.security.quotas)
        Gauge(
            "millstream_jwks_unavailable",
            "1 if the node's last attempt to load the JWKS failed.",
            registry=metrics,
        ).set_function(lambda: jwts is not None and jwts.keys.is_failing)
        # The callers of the open streams and connections, and whether each is resumable.
        self._watched: dict[End, tuple[Caller, bool]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._has_changed = False
        self._reviews = 0
        plane.subscribe(self._note)

    async def admit(self, caller: Caller, row: MethodRow, context: Context) -> Caller:
        """Return the caller with its login and its permissions. A node has already authenticated
        the client of a call that it forwards. Raises ServiceError."""
        if caller.listener.authentication_mode == "off" or not row.needs_login:
            return caller
        if not caller.forwarded:
            header = dict(context.invocation_metadata() or ()).get("authorization")
            login = await self.authenticator.log_in(
                caller, None if header is None else str(header), is_probe=row.probes_login
            )
            if login is not None:
                caller = caller.logged_in(login)
        return caller._replace(access=self.authorizer.access_of(caller, row.method, row.operation))

    @asynccontextmanager
    async def watching(self, caller: Caller, *, resumable: bool) -> AsyncIterator[None]:
        """Interrupt the body with a ServiceError if the caller loses its access."""
        errors: list[ServiceError] = []
        task = asyncio.current_task()
        assert task is not None

        def end(error: ServiceError) -> None:
            errors.append(error)
            task.cancel(ACCESS_LOST)

        try:
            self.watch(caller, end, resumable=resumable)
            yield
        except asyncio.CancelledError:
            if not errors or task.uncancel():  # the call was cancelled for another reason
                raise
            raise errors[0] from None
        finally:
            self.unwatch(end)

    def watch(self, caller: Caller, end: End, *, resumable: bool = False) -> None:
        """Call ``end`` once if the caller loses access, unless ``unwatch`` is called first."""
        self._watched[end] = caller, resumable
        # The credential may have been revoked since it was verified.
        self._has_changed = True
        self._schedule()

    def unwatch(self, end: End) -> None:
        """Stop watching a caller."""
        self._watched.pop(end, None)

    def _note(self, delta: Delta) -> None:
        if delta.security_changed:
            self.accounts.update(delta.image.security.quotas)
        # The nodes' log topics determine what the ACLs for @logs cover.
        if delta.security_changed or delta.changed_node_ids or delta.removed_nodes:
            self.authorizer.update(delta.image)
            self._has_changed = True

    def _schedule(self) -> None:
        if self._timer is None and self._watched:
            self._timer = asyncio.get_running_loop().call_later(_REVIEW_S, self._review)

    def _review(self) -> None:
        self._timer = None
        self._schedule()
        has_changed, self._has_changed = self._has_changed, False
        for end, (caller, resumable) in tuple(self._watched.items()):
            expires = caller.login is not None and caller.login.expires_at_ms
            if (has_changed or expires) and (error := self._loss_of(caller, resumable)):
                self.unwatch(end)
                end(error)
        self._reviews += 1
        if not (self.authorizer.enforces or self._reviews % _REVIEWS_PER_REPORT):
            for caller, _ in self._watched.values():
                if isinstance(caller.access, CallAccess):
                    caller.access.repeat_reports()

    def _loss_of(self, caller: Caller, resumable: bool) -> ServiceError | None:
        if caller.login is not None and (problem := self.authenticator.problem_of(caller.login)):
            was_replaced = self.authenticator.passwords.was_replaced(caller.login)
            if resumable or was_replaced or self.authenticator.has_other_groups(caller.login):
                return ServiceError(Reason.UNAVAILABLE, f"{problem}: call again")
            return ServiceError(Reason.UNAUTHENTICATED, problem)
        if isinstance(caller.access, CallAccess):
            return caller.access.change(resumable=resumable)
        return None
