"""The security settings of a node."""

import secrets
from typing import Literal

from msgspec import Struct, field

from millstream_server.runtime.network.tls_principals import PrincipalMapping

AuthorizationMode = Literal["off", "audit", "enforce"]
GROUPS_LIFETIME_MS = 30 * 86_400_000


class JwtConfig(Struct, frozen=True):
    """``NodeConfig`` describes the settings. Either the URL or the file is set."""

    issuer: str
    audience: str
    principal_claim: str
    jwks_url: str
    jwks_file: str
    jwks_ca_file: str
    jwks_refresh_ms: int
    groups_claim: str = ""
    groups_required: bool = True
    #: True if the principal claim is an email address that the provider must have verified.
    needs_verified_email: bool = False

    @property
    def audiences(self) -> list[str]:
        """The entries of ``audience``, and its whole value, because a single audience such as a
        distinguished name can contain commas."""
        return [self.audience, *filter(None, map(str.strip, self.audience.split(",")))]


class SingleSignOnConfig(Struct, frozen=True):
    """The settings of a broker's logins at the provider. ``NodeConfig`` describes them."""

    jwt: JwtConfig
    client_id: str
    client_secret_file: str
    scopes: tuple[str, ...]
    session_ms: int
    node_id: int
    serves_console: bool
    #: Empty: the broker's advertised address.
    console_url: str
    #: The origins in ``console.origins`` and ``console.url``.
    console_origins: tuple[str, ...]


class SecurityConfig(Struct, frozen=True):
    """The settings that all listeners share. ``NodeConfig`` describes them, and each caller's
    ``ListenerPolicy`` has the others."""

    authorization_mode: AuthorizationMode = "off"
    # Principals in the form ``User:NAME``.
    super_users: frozenset[str] = frozenset()
    # The SHA-256 hash of the token in ``admin.token.file``; empty without that setting.
    admin_token_hash: bytes = b""
    # The key from which the decoy credentials of unknown users are derived.
    decoy_key: bytes = field(default_factory=secrets.token_bytes)
    # The names and glob patterns of this node's log topics.
    log_topics: tuple[str, ...] = ()
    principal_mapping: PrincipalMapping = field(default_factory=PrincipalMapping)
    # How long the stored groups of a provider's user apply after the provider has confirmed them.
    groups_lifetime_ms: int = GROUPS_LIFETIME_MS
    # True if single sign-on is set up. No JWT can then name a local user.
    single_sign_on: bool = False
    syslog_user: str = ""
    # The value of ``jwt.issuer``; empty without an identity provider.
    issuer: str = ""

    def __repr__(self) -> str:
        """Omit the fields that are derived from secrets."""
        return f"SecurityConfig({self.authorization_mode!r}, ...)"
