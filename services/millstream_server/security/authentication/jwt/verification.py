"""Verifies one JWT (RFC 7519 and RFC 8725).

The functions raise ValueError. They never pass on PyJWT's messages, which can quote the token.
"""

from typing import Any

import jwt

from millstream.transport.header_fields import FEWER_GROUPS
from millstream_server.runtime.rpc.callers import Login
from millstream_server.security.authentication.jwt.claims import (
    TIME_MAX_S,
    identity_of,
    subjects_of,
)
from millstream_server.security.authentication.jwt.keys import ALGORITHMS, KeyName, VerificationKey
from millstream_server.security.config import JwtConfig

#: How far the clocks of the provider and the node may differ.
SKEW_MS = 30_000
_LENGTH_MAX = 16 * 1024
_MALFORMED = "the JWT is malformed"


class WrongSignatureError(ValueError):
    """The JWT was not signed with the given key."""


def key_name_of(token: str) -> KeyName:
    """Return the key that a JWT asks for. Headers that carry a key or its URL are ignored."""
    if len(token) > _LENGTH_MAX:
        raise ValueError(f"the JWT has more than {_LENGTH_MAX} characters; {FEWER_GROUPS}")
    try:
        header = jwt.get_unverified_header(token)
    except (jwt.PyJWTError, ValueError):
        raise ValueError(_MALFORMED) from None
    if header.get("alg") not in ALGORITHMS:
        raise ValueError(f"the JWT's algorithm must be one of {', '.join(ALGORITHMS)}")
    return KeyName(header.get("kid"), header["alg"])


def login_of(token: str, key: VerificationKey, config: JwtConfig, now_ms: int) -> Login:
    """Verify the signature and the claims. The caller must check whether the login has expired."""
    claims = _claims_of(token, key, config)
    if "nbf" in claims and _time_ms(claims, "nbf") - SKEW_MS > now_ms:
        raise ValueError("the JWT is not valid yet")
    user, groups, issued_at_ms, omits_groups = identity_of(claims, config)
    expires_at_ms = _time_ms(claims, "exp") + SKEW_MS
    return Login(
        user,
        "jwt",
        expires_at_ms,
        key.identity,
        groups,
        issued_at_ms,
        omits_groups,
        subjects=subjects_of(claims, config),
    )


def _claims_of(token: str, key: VerificationKey, config: JwtConfig) -> dict[str, Any]:
    try:
        return jwt.decode(
            token,
            key.jwk,
            algorithms=[key.identity.name.algorithm],
            issuer=config.issuer,
            audience=config.audiences,
            # PyJWT would compare the times with the system's clock, not with the node's.
            options={
                "require": ["exp", "iss", "aud"],
                "verify_exp": False,
                "verify_nbf": False,
                "verify_iat": False,
                "verify_sub": False,
                "verify_jti": False,
            },
        )
    except jwt.InvalidSignatureError:
        raise WrongSignatureError("the JWT's signature is wrong") from None
    except jwt.MissingRequiredClaimError as error:
        problem = f"the JWT has no claim {error.claim!r}"
    except jwt.InvalidIssuerError:
        problem = "the JWT's issuer does not match jwt.issuer"
    except jwt.InvalidAudienceError:
        problem = "the JWT's audience does not match jwt.audience"
    except (jwt.PyJWTError, ValueError, RecursionError):
        problem = _MALFORMED
    raise ValueError(problem)


def _time_ms(claims: dict[str, Any], name: str) -> int:
    """Return a time claim. It is never negative, because an expiry of 0 would mean "never"."""
    seconds = claims[name]
    if type(seconds) not in (int, float) or not 0 <= seconds <= TIME_MAX_S:
        raise ValueError(f"the JWT's claim {name!r} is not a time in seconds since 1970")
    return int(seconds * 1000)
