"""Keeps an account at the identity provider from using another account's name. It does no I/O.

ACLs and owners name a user by a claim such as ``email``, whose value can pass to another person. So
the first single sign-on binds the name to the account's issuer and subject.
"""

import shlex
from collections.abc import Container

from millstream_metadata.security_state import SecurityState


def binding_conflict(
    state: SecurityState, user: str, issuer: str, subjects: Container[str] | None
) -> str:
    """Return why an account cannot use a name, or the empty string. ``Login`` describes
    ``subjects``."""
    bound = state.provider_accounts.get(user)
    if bound is None:
        return ""
    if bound.issuer != issuer:
        return (
            f"the name {user!r} belongs to an account of another issuer: after a change of the "
            f"provider, an administrator runs `millstream user unbind --issuer {bound.issuer}`"
        )
    if subjects is not None and bound.subject not in subjects:
        return (
            f"the name {user!r} belongs to another account at the identity provider: an "
            f"administrator can release it with `millstream user unbind {shlex.quote(user)}`"
        )
    return ""
