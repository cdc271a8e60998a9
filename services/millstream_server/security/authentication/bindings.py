"""Keeps an account at the identity provider from using another account's name. It does no I/O.

ACLs and owners name a user by a claim such as ``email``, whose value can pass to another person. So
the first single sign-on binds the name to the account's issuer and subject.
"""

import shlex
from collections.abc import Container, Mapping, Sequence

from millstream_metadata.security_state import ProviderAccount, SecurityState


def binding_conflict(
    state: SecurityState, user: str, issuer: str, subjects: Container[str] | None
) -> str:
    """Return why an account cannot use a name, or the empty string. ``Login`` describes
    ``subjects``."""
    bound = state.other_owner(user, issuer, subjects)
    if bound is None:
        return ""
    if bound.issuer != issuer:
        return (
            f"the name {user!r} belongs to an account of another issuer: after a change of the "
            f"provider, an administrator runs `millstream user unbind --issuer {bound.issuer}`"
        )
    return (
        f"the name {user!r} belongs to another account at the identity provider: an "
        f"administrator can release it with `millstream user unbind {shlex.quote(user)}`"
    )


class JwtBindings:
    """Checks JWTs, which bind no names themselves. It runs for every call, so it keeps an index."""

    def __init__(self, issuer: str) -> None:
        self._issuer = issuer
        self._accounts: Mapping[str, ProviderAccount] = {}
        self._account_ids: set[tuple[str, str]] = set()

    def conflict(self, state: SecurityState, user: str, subjects: Sequence[str] | None) -> str:
        """Return why a JWT cannot have this name, or the empty string."""
        if problem := binding_conflict(state, user, self._issuer, subjects):
            return (
                f"{problem}. If it is the same person, the provider must send the same claim 'sub' "
                "in JWTs as in ID tokens; with Entra ID, set jwt.principal.claim=oid"
            )
        if user in state.provider_accounts:
            return ""
        if state.provider_accounts is not self._accounts:
            self._accounts = state.provider_accounts
            self._account_ids = {account.account_id for account in self._accounts.values()}
        # Until the new name is bound, the denials for the account's other names would not apply.
        if any((self._issuer, subject) in self._account_ids for subject in subjects or ()):
            return f"the account was renamed to {user!r}: log in once with single sign-on"
        return ""
