"""Keeps the identity provider's users from acting as local users of the same name.

ACLs name a user regardless of the kind of login, and people can often influence their name at the
provider. So a name that the cluster knows as local is closed to the provider.
"""

import asyncio
import shlex
from collections.abc import Mapping

import structlog

from millstream_metadata.local_names import local_users, users_with_acls
from millstream_metadata.security.principals import principal_text
from millstream_metadata.security_state import Acl, SecurityState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import AlterSecurity, ExecuteRequest
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.security.config import SecurityConfig

_log = structlog.get_logger()


class LocalUsers:
    """Runs on the event loop, for every call, so it caches what it derives from the image."""

    def __init__(self, config: SecurityConfig, plane: MetadataPlane) -> None:
        self._config = config
        self._plane = plane
        self._state: SecurityState | None = None
        self._owners: Mapping[str, str] = {}
        self._acls: frozenset[Acl] = frozenset()
        self._users_with_acls: frozenset[str] = frozenset()
        self._storing: dict[str, asyncio.Task[None]] = {}

    def conflict(self, user: str) -> str:
        """Return why the provider's user cannot have this name, or the empty string."""
        owner = self._owner_of(user)
        if owner is None:
            return ""
        return f"the identity provider's user {user!r} cannot log in: that name belongs to {owner}"

    def check_may_become_local(self, user: str) -> None:
        """Raise ServiceError INVALID_REQUEST if a password or an API token with this name would
        lock out a user of the provider. A name that is already local can get new credentials."""
        state = self._plane.image.security
        if (
            not self._config.single_sign_on
            or not state.is_provider_user(user)
            or self.conflict(user)
        ):
            return
        steps = {"delete": state.provider_users, "unbind": state.provider_accounts}
        commands = " and ".join(
            f"`millstream user {step} {shlex.quote(user)}`"
            for step, names in steps.items()
            if user in names
        )
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"{user!r} uses single sign-on, and a token or password with that name would lock the "
            f"user out: choose another name, such as {user.partition('@')[0] + '-script'!r}. To "
            f"make the user local instead, first run {commands}",
        )

    def note_certificate(self, user: str) -> None:
        """Store the name in a client's certificate if ACLs name it, in the background. The cluster
        has no other list of these users."""
        image = self._plane.image
        if not self._config.single_sign_on:
            return
        if user in image.security.local_names or user in self._storing:
            return
        if image.security.acls is not self._acls:
            self._acls = image.security.acls
            self._users_with_acls = users_with_acls(self._acls)
        if user in self._users_with_acls:
            self._storing[user] = asyncio.create_task(self._store(user))

    async def _store(self, user: str) -> None:
        change = AlterSecurity(change=ChangeSecurity(local_names=[user]))
        try:
            response = await self._plane.execute(ExecuteRequest(alter_security=change))
            await self._plane.wait_for_version(response.version)
        except ServiceError as error:  # the certificate's next login tries again
            _log.warning("cannot store a certificate's user name", user=user, reason=error.message)
        finally:
            del self._storing[user]

    def _owner_of(self, user: str) -> str | None:
        if principal_text(user) in self._config.super_users:
            return "a super user; give the provider's users their permissions with ACLs"
        state = self._plane.image.security
        if state is not self._state:
            self._state = state
            self._owners = local_users(state, self._config.syslog_user)
        return self._owners.get(user)
