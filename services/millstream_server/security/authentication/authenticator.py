"""Turns the credentials of a client into a ``Login``, for all protocols."""

import hmac
from base64 import b64decode
from typing import TYPE_CHECKING

from millstream_metadata.security.principals import ADMIN_NAME, NO_GROUPS
from millstream_metadata.security_state import Token, is_postdated
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.runtime.network.addresses import client_host, is_loopback
from millstream_server.runtime.rpc.callers import Caller, Login
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.audit import SecurityAudit
from millstream_server.security.authentication.bindings import JwtBindings
from millstream_server.security.authentication.local_users import LocalUsers
from millstream_server.security.authentication.login_limiter import (
    LIMITED,
    CredentialKind,
    LoginAttempt,
    LoginLimiter,
    limited,
)
from millstream_server.security.authentication.password_logins import PasswordLogins
from millstream_server.security.authentication.tokens import hash_of, is_jwt, token_id_of
from millstream_server.security.config import SecurityConfig

if TYPE_CHECKING:
    from millstream_server.security.authentication.jwt.logins import JwtLogins

NEEDS_TLS = (
    "credentials need TLS when they come from another host: set tls.* on the nodes, or set "
    "plaintext.credentials.allow=true if the network is trusted"
)
# Kafka's Java client converts the lifetime of a login to nanoseconds, which must fit into 64 bits.
_LIFETIME_MS_MAX = 100 * 365 * 86_400_000
# With this user name, the token of any user is accepted as the password.
_ANY_USER = "token"
_METHOD_OF_KIND = {CredentialKind.JWT: "jwt", CredentialKind.SINGLE_SIGN_ON: "sso"}
_NO_CREDENTIALS = (
    "this cluster requires credentials (authentication.mode=required), and the client sent none: "
    "use a token, a user name and a password, or a client certificate"
)


class Authenticator:
    """Runs on the event loop. Every method that verifies credentials raises ServiceError:
    UNAUTHENTICATED if they are wrong, and a retriable error if the node cannot decide now."""

    def __init__(
        self,
        config: SecurityConfig,
        plane: MetadataPlane,
        images: FreshImages,
        clock: Clock,
        audit: SecurityAudit,
        jwts: "JwtLogins | None" = None,
    ) -> None:
        self._config = config
        self._plane = plane
        self._images = images
        self._clock = clock
        self._audit = audit
        self._limiter = LoginLimiter(clock)
        self.passwords = PasswordLogins(plane, images, self._limiter, audit, config.decoy_key)
        self.local_users = LocalUsers(config, plane)
        self._jwts = jwts
        self._bindings = JwtBindings(config.issuer)
        # The hosts from which the admin token has logged in.
        self._admin_hosts: set[str] = set()

    def is_private(self, caller: Caller) -> bool:
        """Return True if secrets may be sent over the caller's connection."""
        policy = caller.listener
        return (
            policy.has_tls
            or policy.plaintext_credentials_allowed
            or is_loopback(client_host(caller.connection))
        )

    async def log_in(
        self, caller: Caller, authorization: str | None, *, is_probe: bool = False
    ) -> Login | None:
        """Verify an ``Authorization`` header. Without one, the caller's certificate applies.
        Returns None for an anonymous caller, if the node accepts such callers."""
        if authorization is None:
            return self.without_credentials(caller, is_probe=is_probe)
        try:
            user, secret = parse_authorization(authorization)
        except ValueError as error:
            raise self.failure(caller, "none", "", str(error)) from None
        if user is None:
            return await self.with_token(caller, secret)
        if not self.is_private(caller):
            raise self.failure(caller, "password", "", NEEDS_TLS)
        if (
            user == _ANY_USER
            and token_id_of(secret) is None
            and self._plane.image.security.has_password(user)
        ):
            return await self.passwords.with_password(caller, user, secret)
        try:
            return await self.with_name(caller, user, secret)
        except ValueError as error:
            raise self.failure(caller, "token", "", str(error)) from None

    async def with_name(self, caller: Caller, user: str, secret: str) -> Login:
        """Verify a user name with a password or a token, because many clients have no setting for
        a token. Raises ValueError if the token belongs to another user."""
        if user != _ANY_USER and token_id_of(secret) is None:
            return await self.passwords.with_password(caller, user, secret)
        login = await self.with_token(caller, secret)
        if user not in (_ANY_USER, login.user):
            raise ValueError(f"the user name must be the token's user or '{_ANY_USER}'")
        return login

    def without_credentials(self, caller: Caller, *, is_probe: bool = False) -> Login | None:
        """Return the login of the caller's certificate, or None for an anonymous caller.
        ``MethodRow.probes_login`` explains ``is_probe``."""
        if caller.certificate_problem:
            raise self.failure(caller, "certificate", "", caller.certificate_problem)
        if caller.principal:
            self.local_users.note_certificate(caller.principal)
            return Login(caller.principal, "certificate")
        if caller.listener.authentication_mode == "required":
            if is_probe:
                raise ServiceError(Reason.UNAUTHENTICATED, _NO_CREDENTIALS)
            raise self.failure(caller, "none", "", _NO_CREDENTIALS)
        return None

    async def with_token(self, caller: Caller, secret: str) -> Login:
        """Verify a bearer token. The limit on failed logins never rejects an API token or a JWT
        that this node knows, or the admin token on a host from which it has logged in before. So
        one client cannot lock out the running clients on its host."""
        if not self.is_private(caller):
            raise self.failure(caller, "token", "", NEEDS_TLS)
        secret_hash = hash_of(secret)
        if hmac.compare_digest(secret_hash, self._config.admin_token_hash):
            if caller.host not in self._admin_hosts:
                # While wrong guesses are rejected, a correct guess must be rejected too.
                self._check_rate(caller, LoginAttempt(_kind_of(secret), caller.host))
                self._admin_hosts.add(caller.host)
            return Login(ADMIN_NAME, "token")
        if is_jwt(secret):
            return await self._with_jwt(caller, secret, secret_hash)
        token_id = token_id_of(secret) or ""
        if token_id and token_id not in self._plane.image.security.tokens:
            self._check_rate(caller, LoginAttempt(CredentialKind.API_TOKEN, caller.host), token_id)
            await self._images.confirm()  # it may have just been issued through another node
        token = self._plane.image.security.tokens.get(token_id)
        if token is None or not hmac.compare_digest(secret_hash, token.secret_hash):
            attempt = LoginAttempt(_kind_of(secret), caller.host, fingerprint=secret_hash)
            self._check_rate(caller, attempt, token_id)
            self._limiter.failed(attempt)
            raise self.failure(caller, "token", "", "the token is unknown or was revoked", token_id)
        login = self._login_of(token)
        if problem := self.problem_of(login):
            raise self.failure(caller, "token", token.user, problem, token_id)
        return login

    def _login_of(self, token: Token) -> Login:
        if not token.single_sign_on:
            return Login(token.user, "token", token.expires_at_ms, token.token_id)
        groups = self._stored_groups(token.user) or NO_GROUPS
        account = self._plane.image.security.provider_accounts.get(token.user)
        return Login(
            token.user,
            "sso",
            token.expires_at_ms,
            token.token_id,
            groups,
            issued_at_ms=token.created_at_ms,
            display_name=account.display_name if account else "",
        )

    def _stored_groups(self, user: str) -> frozenset[str] | None:
        return self._plane.image.security.current_groups(user, self._clock.wall_ms())

    def has_other_groups(self, login: Login) -> bool:
        """Return True if a later single sign-on has changed the groups of a session's user."""
        return login.method == "sso" and self._stored_groups(login.user) not in (None, login.groups)

    def count_single_sign_on(self, caller: Caller) -> None:
        """Count a step of a login at the provider, whatever its result. Raises a retriable
        ServiceError if the caller's host is over the limit."""
        attempt = LoginAttempt(CredentialKind.SINGLE_SIGN_ON, caller.host)
        self._check_rate(caller, attempt)
        self._limiter.failed(attempt)

    def _check_rate(self, caller: Caller, attempt: LoginAttempt, token_id: str = "") -> None:
        if not self._limiter.allows(attempt):
            method = _METHOD_OF_KIND.get(attempt.kind, "token")
            self._audit.login_failed(caller, method, "", LIMITED, token_id)
            raise limited()

    async def _with_jwt(self, caller: Caller, token: str, token_hash: bytes) -> Login:
        if self._jwts is None:
            attempt = LoginAttempt(CredentialKind.JWT, caller.host, fingerprint=token_hash)
            self._check_rate(caller, attempt)
            self._limiter.failed(attempt)
            reason = "this node accepts no JWTs, because it has no jwt.jwks.url or jwt.jwks.file"
            raise self.failure(caller, "jwt", "", reason)
        try:
            login = self._jwts.cached(token) or await self._verified(caller, self._jwts, token)
        except ValueError as error:
            raise self.failure(caller, "jwt", "", str(error)) from None
        if problem := self.problem_of(login):
            raise self.failure(caller, "jwt", login.user, problem)
        return login

    async def _verified(self, caller: Caller, jwts: "JwtLogins", token: str) -> Login:
        """Verify a JWT. This costs CPU time, so it counts as a failure unless it gives a login."""
        attempt = LoginAttempt(CredentialKind.JWT, caller.host)
        self._check_rate(caller, attempt)
        try:
            login = await jwts.verify(token)
        except (ValueError, ServiceError) as error:
            self._limiter.failed(attempt)
            if isinstance(error, ServiceError):  # a forged JWT may never be sent again
                self._audit.login_failed(caller, "jwt", "", error.message)
            raise
        if self.problem_of(login):
            self._limiter.failed(attempt)
        return login

    def lifetime_ms(self, login: Login) -> int:
        """Return the time until a login expires, or 0 if it does not expire."""
        left_ms = login.expires_at_ms - self._clock.wall_ms()
        return login.expires_at_ms and min(max(1, left_ms), _LIFETIME_MS_MAX)

    def problem_of(self, login: Login) -> str:
        """Return why an earlier login is no longer valid, or the empty string."""
        if 0 < login.expires_at_ms <= self._clock.wall_ms():
            return "the session has expired" if login.method == "sso" else "the token has expired"
        tokens = self._plane.image.security.tokens
        if isinstance(login.credential, str) and login.credential not in tokens:
            return "the token was revoked"
        if login.method == "sso" and is_postdated(login.issued_at_ms, self._clock.wall_ms()):
            return "the clock has jumped back since the session began: log in again"
        if login.method == "sso" and self._stored_groups(login.user) is None:
            return "the user's groups have expired: log in again"
        if self.has_other_groups(login):
            return "the user's groups have changed"
        # Without single sign-on, a JWT may be one of several credentials of the same user.
        is_guarded = login.method == "sso" or (
            login.method == "jwt" and self._config.single_sign_on
        )
        if is_guarded and (problem := self._name_conflict(login)):
            return problem
        if self._jwts is not None and (problem := self._jwts.problem_of(login)):
            return problem
        return self.passwords.problem_of(login)

    def _name_conflict(self, login: Login) -> str:
        problem = self.local_users.conflict(login.user)
        if problem or login.method == "sso":  # a session's account was checked at its login
            return problem
        state = self._plane.image.security
        return self._bindings.conflict(state, login.user, login.subjects)

    def failure(
        self, caller: Caller, method: str, user: str, reason: str, token_id: str = ""
    ) -> ServiceError:
        """Audit a failed login, and return its error."""
        self._audit.login_failed(caller, method, user, reason, token_id)
        return ServiceError(Reason.UNAUTHENTICATED, reason)


def _kind_of(token: str) -> CredentialKind:
    if is_jwt(token):
        return CredentialKind.JWT
    return CredentialKind.API_TOKEN if token_id_of(token) else CredentialKind.OTHER_TOKEN


def parse_authorization(header: str) -> tuple[str | None, str]:
    """Return the user name and the password of Basic credentials (RFC 7617), or None and a Bearer
    token. Raises ValueError, with a message that never quotes the header."""
    scheme, _, value = header.partition(" ")
    if scheme.lower() == "bearer":
        return None, value.strip()
    if scheme.lower() != "basic":
        raise ValueError("the authorization header must begin with 'Bearer ' or 'Basic '")
    try:
        user, password = b64decode(value.strip(), validate=True).decode().split(":", 1)
    except ValueError:
        raise ValueError(
            "Basic credentials must be USER:PASSWORD in UTF-8, encoded with Base64"
        ) from None
    return user, password
