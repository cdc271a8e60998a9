"""Reads the user and the user's groups from the verified claims of a JWT or an ID token."""

import sys
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from millstream_metadata.security.principals import NO_GROUPS, check_user_name, is_plain_text
from millstream_metadata.security_state import ProviderAccount
from millstream_protocol.errors import ServiceError
from millstream_server.security.config import JwtConfig

#: The limit on the names of one user's groups, with one more byte for each. Every node keeps the
#: stored groups in memory.
GROUPS_BYTES_MAX = 40 * 1024
# The start of the year 9999. Later times do not fit into the date types of clients.
TIME_MAX_S = 253_370_764_800
_SEND_FEWER = "let the provider send only the groups that are assigned to this application"
# The claims that people can read, beginning with the least ambiguous.
_READABLE_CLAIMS = ("email", "preferred_username", "upn", "name")
# The claims whose values a provider never gives to another account. ``oid`` is Entra ID's.
_PERMANENT_CLAIMS = ("sub", "oid")


class Identity(NamedTuple):
    """A user's name and groups, according to the identity provider."""

    user: str
    groups: frozenset[str]
    #: When the provider issued the claims; 0 if they do not say.
    issued_at_ms: int
    #: True if the claim with the groups is configured, but absent.
    omits_groups: bool


def identity_of(claims: Mapping[str, Any], config: JwtConfig) -> Identity:
    """Return the identity in the claims. Raises ValueError, with a message for the user."""
    user = _user_of(claims, config)
    issued_s = claims.get("iat")
    if not isinstance(issued_s, int | float) or not 0 <= issued_s <= TIME_MAX_S:
        issued_s = 0
    groups = groups_of(claims, config)
    return Identity(user, groups or NO_GROUPS, int(issued_s * 1000), groups is None)


def account_of(claims: Mapping[str, Any], config: JwtConfig) -> ProviderAccount:
    """Return the account in an ID token. Raises ValueError, with a message for the user."""
    user = _user_of(claims, config)
    if not _is_text(claims.get("sub")):
        raise ValueError("the ID token's claim 'sub' is missing or invalid")
    readable = [claims[name] for name in _READABLE_CLAIMS if _is_text(claims.get(name))]
    display_name = readable[0] if readable and user not in readable else ""
    return ProviderAccount(user, config.issuer, claims["sub"], display_name)


def subjects_of(claims: Mapping[str, Any], config: JwtConfig) -> tuple[str, ...] | None:
    """Return the values that ``sub`` can have in the ID tokens of a JWT's account, or None if the
    user name itself identifies the account. Entra ID has another ``sub`` for each application."""
    if config.principal_claim in _PERMANENT_CLAIMS:
        return None
    # Okta's access tokens have the user name in ``sub``, and the account's id in ``uid``.
    names = ("sub", "uid") if claims.get("sub") == claims[config.principal_claim] else ("sub",)
    return tuple(claims[name] for name in names if _is_text(claims.get(name)))


def _is_text(value: object) -> bool:
    return isinstance(value, str) and value != "" and is_plain_text(value)


def _user_of(claims: Mapping[str, Any], config: JwtConfig) -> str:
    user = claims.get(config.principal_claim)
    if not isinstance(user, str):
        raise ValueError(f"the JWT has no claim {config.principal_claim!r} with a user name")
    try:
        check_user_name(user)
    except ServiceError as error:
        raise ValueError(f"the JWT cannot be used: {error.message}") from None
    # Some providers write the boolean as a string.
    if config.needs_verified_email and claims.get("email_verified") not in (True, "true"):
        raise ValueError(
            f"the identity provider does not confirm that {user!r} is a verified address "
            "(email_verified): verify it there, or choose another jwt.principal.claim"
        )
    return user


def groups_of(claims: Mapping[str, Any], config: JwtConfig) -> frozenset[str] | None:
    """Return the user's groups, or None if the claim is absent and the settings allow that. Raises
    ValueError, with a message for the user."""
    name = config.groups_claim
    if not name:
        return NO_GROUPS
    value = _nested_claim(claims, name)
    if value is None:
        _check_may_be_omitted(claims, config)
        return None
    # A string is one group, because names can contain spaces and commas.
    names = [value] if isinstance(value, str) else value
    if not isinstance(names, list) or not all(isinstance(group, str) for group in names):
        raise ValueError(
            f"the JWT's claim {name!r} is neither a string nor a list of strings: check "
            "jwt.groups.claim"
        )
    # No ACL can name the other groups, so dropping them changes no decision.
    groups = frozenset(sys.intern(group) for group in names if _is_text(group))
    if sum(len(group.encode()) + 1 for group in groups) > GROUPS_BYTES_MAX:
        raise ValueError(
            f"the names of the JWT's {len(groups)} groups have more than {GROUPS_BYTES_MAX} "
            f"bytes: {_SEND_FEWER}"
        )
    return _shared(groups)


@lru_cache(maxsize=1024)
def _shared(groups: frozenset[str]) -> frozenset[str]:
    """Return an equal set from an earlier call, because a node caches thousands of logins."""
    return groups


def _check_may_be_omitted(claims: Mapping[str, Any], config: JwtConfig) -> None:
    """Without its groups, a user would escape the ACLs that deny a group."""
    name = config.groups_claim
    # Entra ID replaces a long list with one of these (OpenID Connect Core 1.0, section 5.6.2).
    references = claims.get("_claim_names")
    is_referenced = isinstance(references, dict) and name in references
    if is_referenced or (name == "groups" and claims.get("hasgroups")):
        raise ValueError(
            f"the identity provider left the claim {name!r} out of the JWT, because the user has "
            f"too many groups: {_SEND_FEWER}"
        )
    if config.groups_required:
        raise ValueError(
            f"the JWT has no claim {name!r} with the user's groups: ask an administrator to add "
            "the user to a group, or to check jwt.groups.claim"
        )


def _nested_claim(claims: Mapping[str, Any], path: str) -> Any:
    """Return the value at a path, or None. A dot separates the names of nested claims, but can also
    be part of a name, as in ``https://example.com/groups``."""
    if path in claims:
        return claims[path]
    for name, inner in claims.items():
        if isinstance(inner, dict) and path.startswith(f"{name}."):
            value = _nested_claim(inner, path.removeprefix(f"{name}."))
            if value is not None:
                return value
    return None
