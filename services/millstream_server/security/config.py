"""The security settings of a node."""

import secrets
from typing import Literal

from msgspec import Struct, field

from millstream_server.runtime.network.tls_principals import PrincipalMapping

AuthenticationMode = Literal["off", "optional", "required"]
AuthorizationMode = Literal["off", "audit", "enforce"]


class JwtConfig(Struct, frozen=True):
    """``NodeConfig`` describes the settings. Either the URL or the file is set."""

    issuer: str
    audience: str
    principal_claim: str
    jwks_url: str
    jwks_file: str
    jwks_ca_file: str
    jwks_refresh_ms: int


class SecurityConfig(Struct, frozen=True):
    """``NodeConfig`` describes the settings."""

    authentication_mode: AuthenticationMode = "off"
    authorization_mode: AuthorizationMode = "off"
    # Principals in the form ``User:NAME``.
    super_users: frozenset[str] = frozenset()
    # The SHA-256 hash of the token in ``admin.token.file``; empty without that setting.
    admin_token_hash: bytes = b""
    # The key from which the decoy credentials of unknown users are derived.
    decoy_key: bytes = field(default_factory=secrets.token_bytes)
    principal_mapping: PrincipalMapping = field(default_factory=PrincipalMapping)
    # True if the node's ports use TLS.
    has_tls: bool = False
    plaintext_credentials_allowed: bool = False

    def __repr__(self) -> str:
        """Omit the fields that are derived from secrets."""
        return f"SecurityConfig({self.authentication_mode!r}, {self.authorization_mode!r}, ...)"
