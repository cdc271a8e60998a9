"""The public ``LoginService``."""

import re
import secrets
from typing import TYPE_CHECKING, Any

from millstream.v1 import login_service_pb2 as pb
from millstream_metadata.security.principals import NO_GROUPS
from millstream_metadata.security_state import ProviderAccount, SecurityState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.rpc.audit import Audit, AuditLine, listed
from millstream_server.runtime.rpc.callers import Caller, Login
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.authentication.authenticator import NEEDS_TLS
from millstream_server.security.authentication.bindings import binding_conflict
from millstream_server.security.authentication.jwt.claims import account_of, groups_of
from millstream_server.security.authentication.tokens import new_token
from millstream_server.security.serving.guard import Guard
from millstream_server.security.serving.provider_users import confirmation, suspension
from millstream_server.security.serving.servicer import SecurityServicer
from millstream_server.security.single_sign_on.redirects import check_redirect, default_redirect
from millstream_server.security.single_sign_on.sessions import binding, own_names, session_creation

if TYPE_CHECKING:
    from millstream_server.security.single_sign_on.provider import IdentityProvider

_STATE = re.compile(r"[ -~]{16,200}")
_CODE = re.compile(r"[ -~]{1,8192}")
# RFC 7636, section 4.1.
_CODE_VERIFIER = re.compile(r"[\w.~-]{43,128}", re.ASCII)
_REQUEST_BYTES_MAX = 16 * 1024


class LoginServicer:
    """``provider`` is None on a node that does not offer single sign-on."""

    def __init__(
        self,
        provider: "IdentityProvider | None",
        plane: MetadataPlane,
        guard: Guard,
        security: SecurityServicer,
        clock: Clock,
    ) -> None:
        self._provider = provider
        self._plane = plane
        self._guard = guard
        self._security = security
        self._clock = clock

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(LOGIN_SERVICE, self)

    async def describe_login(
        self, request: pb.DescribeLoginRequest, caller: Caller
    ) -> pb.DescribeLoginResponse:
        """Return whether the caller's listener offers single sign-on."""
        return pb.DescribeLoginResponse(single_sign_on=self._provider_for(caller) is not None)

    async def begin_login(
        self, request: pb.BeginLoginRequest, caller: Caller
    ) -> pb.BeginLoginResponse:
        """Return the provider's address, and the secret that the client keeps meanwhile."""
        provider = self._admit(caller)
        _check_field("state", request.state, _STATE)
        setting = provider.config, self._plane.image, caller.listener
        redirect_uri = request.redirect_uri or default_redirect(*setting)
        check_redirect(redirect_uri, *setting)
        verifier = secrets.token_urlsafe(32)
        try:
            url = await provider.authorization_url(
                redirect_uri, request.state, verifier, switch_account=request.switch_account
            )
        except ValueError as error:
            failure = self._guard.authenticator.failure(caller, "sso", "", str(error))
            raise ServiceError(Reason.UNAVAILABLE, failure.message, indeterminate=False) from None
        return pb.BeginLoginResponse(
            authorization_url=url, redirect_uri=redirect_uri, code_verifier=verifier
        )

    async def finish_login(
        self, request: pb.FinishLoginRequest, caller: Caller
    ) -> pb.FinishLoginResponse:
        """Exchange the provider's code for a session."""
        provider = self._admit(caller)
        _check_field("code", request.code, _CODE)
        _check_field("code_verifier", request.code_verifier, _CODE_VERIFIER)
        check_redirect(request.redirect_uri, provider.config, self._plane.image, caller.listener)
        try:
            claims = await provider.claims(
                request.code, request.redirect_uri, request.code_verifier
            )
        except ValueError as error:
            raise self._guard.authenticator.failure(caller, "sso", "", str(error)) from None
        state = await self._security.current_state()
        # The subject identifies the person even if the claim with the name is unusable.
        account = ProviderAccount("", claims["iss"], str(claims["sub"]))
        try:
            account = account_of(claims, provider.config.jwt)
            self._check_name(state, account)
            groups = groups_of(claims, provider.config.jwt) or NO_GROUPS
        except ValueError as error:
            failure = self._guard.authenticator.failure(caller, "sso", account.name, str(error))
            await self._suspend(state, account, caller)
            raise failure from None
        return await self._create_session(
            state, account, groups, provider.config.session_ms, caller
        )

    async def end_session(
        self, request: pb.EndSessionRequest, caller: Caller
    ) -> pb.EndSessionResponse:
        """Revoke the caller's session, if it has one."""
        if caller.login is not None and caller.login.method == "sso":
            token_id = str(caller.login.credential)
            caller.add_to_audit({"token_id": token_id})
            await self._security.commit(ChangeSecurity(removed_token_ids=[token_id]), caller)
        return pb.EndSessionResponse()

    def _provider_for(self, caller: Caller) -> "IdentityProvider | None":
        return None if caller.listener.authentication_mode == "off" else self._provider

    def _admit(self, caller: Caller) -> "IdentityProvider":
        """Return the provider if the caller may use it now. Raises ServiceError."""
        provider = self._provider_for(caller)
        if provider is None:
            raise ServiceError(
                Reason.UNSUPPORTED,
                "this node offers no single sign-on: it needs authentication.mode, jwt.issuer and "
                "sso.client.id",
            )
        authenticator = self._guard.authenticator
        authenticator.count_single_sign_on(caller)
        if not authenticator.is_private(caller):
            raise authenticator.failure(caller, "sso", "", NEEDS_TLS)
        return provider

    def _check_name(self, state: SecurityState, account: ProviderAccount) -> None:
        """Raise ValueError if the name belongs to a local user or to another account."""
        if problem := self._guard.authenticator.local_users.conflict(account.name):
            raise ValueError(problem)
        if problem := binding_conflict(state, account.name, account.issuer, [account.subject]):
            raise ValueError(problem)

    async def _suspend(
        self, state: SecurityState, account: ProviderAccount, caller: Caller
    ) -> None:
        """End the access of a person whose login was rejected, because the stored groups may be
        out of date. Keycloak and Okta omit the claim once a person has left their last group."""
        change = suspension(state, own_names(state, account), self._clock.wall_ms())
        if change.ByteSize():
            caller = caller._replace(principal=account.name)
            details = {"subject": account.subject, "token_ids": listed(change.removed_token_ids)}
            with AuditLine("SuspendUser", caller, details, bytes.hex):
                await self._security.commit(change, caller)

    async def _create_session(
        self,
        state: SecurityState,
        account: ProviderAccount,
        groups: frozenset[str],
        lifetime_ms: int,
        caller: Caller,
    ) -> pb.FinishLoginResponse:
        user = account.name
        now_ms = self._clock.wall_ms()
        reached_ms = self._security.reached_ms
        token_id, secret = new_token()
        change = session_creation(
            state, user, token_id, secret, now_ms, lifetime_ms, reached_ms=reached_ms
        )
        groups_ms = self._guard.config.groups_lifetime_ms
        for name in sorted(own_names(state, account)):
            change.MergeFrom(
                confirmation(state, name, groups, None, now_ms, groups_ms, reached_ms=reached_ms)
            )
        change.MergeFrom(binding(state, account))
        # The row has no audit, because anyone could fill the log with failed calls.
        caller = caller.logged_in(Login(user, "sso", display_name=account.display_name))
        details = {"token_id": token_id, "subject": account.subject}
        with AuditLine("FinishLogin", caller, details, bytes.hex):
            await self._security.commit(change, caller)
        return pb.FinishLoginResponse(
            secret=secret,
            user=user,
            expires_at_ms=now_ms + lifetime_ms,
            display_name=account.display_name,
        )


def _check_field(name: str, value: str, pattern: re.Pattern[str]) -> None:
    if not pattern.fullmatch(value):
        raise ServiceError(Reason.INVALID_REQUEST, f"{name}: must match {pattern.pattern}")


def _open_row(method: str, handler: Any) -> MethodRow:
    return MethodRow(
        method,
        handler,
        Operation.NONE,
        always(),
        needs_login=False,
        quotas=None,
        request_bytes_max=_REQUEST_BYTES_MAX,
    )


LOGIN_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["LoginService"],
    _open_row("DescribeLogin", LoginServicer.describe_login),
    _open_row("BeginLogin", LoginServicer.begin_login),
    _open_row("FinishLogin", LoginServicer.finish_login),
    MethodRow("EndSession", LoginServicer.end_session, Operation.NONE, always(), Audit()),
)
