"""Verifies an ID token (OpenID Connect Core 1.0, section 3.1.3.7). It does no I/O."""

import hashlib
from typing import Any

from authlib.oidc.core import CodeIDToken
from joserfc.errors import ClaimError, ExpiredTokenError, JoseError

from millstream_server.runtime.rpc.audit import clipped
from millstream_server.security.authentication.jwt.keys import KeySet
from millstream_server.security.authentication.jwt.signed_token import SignedToken
from millstream_server.security.authentication.jwt.verification import SKEW_MS
from millstream_server.security.config import SingleSignOnConfig

_OTHER_CLIENT = "the ID token was issued for another audience than sso.client.id"
_CLOCKS = "the ID token has expired or is not valid yet: check the clocks of broker and provider"
_PROBLEM_OF_CLAIM = {
    "aud": _OTHER_CLIENT,
    "azp": _OTHER_CLIENT,
    "nonce": "the ID token's nonce belongs to another login",
    "iat": _CLOCKS,
    "nbf": _CLOCKS,
}


def nonce_of(code_verifier: str) -> str:
    """Derive the nonce from the secret that only the client of this login has. So a stolen code is
    useless even if the provider ignores PKCE (RFC 9700, section 4.5.3.2)."""
    return hashlib.sha256(f"nonce:{code_verifier}".encode()).hexdigest()


def verified_claims(
    id_token: str, keys: KeySet, code_verifier: str, config: SingleSignOnConfig, now_ms: int
) -> dict[str, Any]:
    """Return the claims of an ID token. Raises ValueError, with a message for the user."""
    token = SignedToken(id_token, "ID token")
    key = keys.keys.get(token.key_name)
    if key is None:
        raise ValueError("the identity provider's JWKS has no usable key for the ID token")
    payload = token.verified_claims(key)
    issuer = payload.get("iss")
    if issuer != config.jwt.issuer:
        raise ValueError(f"the ID token's issuer {clipped(repr(issuer))} does not match jwt.issuer")
    expected = {"client_id": config.client_id, "nonce": nonce_of(code_verifier)}
    claims = CodeIDToken(payload, token.header, params=expected)
    try:
        claims.validate(now=now_ms // 1000, leeway=SKEW_MS // 1000)
    except ExpiredTokenError:
        raise ValueError(_CLOCKS) from None
    except ClaimError as error:
        other = f"the ID token's claim {error.claim!r} is missing or invalid"
        raise ValueError(_PROBLEM_OF_CLAIM.get(error.claim, other)) from None
    except JoseError, TypeError:
        raise ValueError("the ID token's claims are malformed") from None
    return payload
