"""Decides when the stored groups of an identity provider's user change. It does no I/O.

Sessions and alert rules act for a user without a JWT, so the cluster stores the groups that the
provider named last. They expire, because the provider does not report that a user has left.
"""

from collections.abc import Collection

from msgspec.structs import replace

from millstream_metadata.security_records import provider_user_message
from millstream_metadata.security_state import ProviderUser, SecurityState, is_postdated
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity

# Unchanged groups are written again once this share of their lifetime has passed.
_RENEWAL_SHARE = 0.01


def confirmation(
    state: SecurityState,
    user: str,
    groups: frozenset[str],
    issued_at_ms: int | None,
    now_ms: int,
    lifetime_ms: int,
    *,
    reached_ms: int,
) -> ChangeSecurity:
    """Return the change that stores the groups of a login, and removes the users whose groups have
    expired by ``reached_ms``. It is empty if no write is needed. ``issued_at_ms`` is 0 if it is
    unknown, and None if the provider has just named the groups."""
    confirmed_at_ms = min(issued_at_ms or now_ms, now_ms)
    new = ProviderUser(user, groups, confirmed_at_ms, now_ms + lifetime_ms)
    old = state.provider_users.get(user)
    if (
        old is not None
        and not _is_obsolete(old, now_ms, lifetime_ms)
        and not is_postdated(old.confirmed_at_ms, now_ms)
    ):
        if issued_at_ms is not None and _is_outdated(issued_at_ms, old):
            return ChangeSecurity()
        is_recent = abs(new.expires_at_ms - old.expires_at_ms) < lifetime_ms * _RENEWAL_SHARE
        if groups == old.groups and is_recent and not old.is_suspended:
            return ChangeSecurity()
    return ChangeSecurity(
        provider_users=[provider_user_message(new)],
        removed_provider_users=sorted(
            other.name
            for other in state.provider_users.values()
            if _is_obsolete(other, reached_ms, lifetime_ms)
        ),
    )


def suspension(state: SecurityState, users: Collection[str], now_ms: int) -> ChangeSecurity:
    """Return the change that revokes the users' sessions, and stops their alert rules until the
    next confirmation. The groups expire, because an empty list would lift their denials."""
    stored = (state.provider_users[user] for user in sorted(users) if user in state.provider_users)
    return ChangeSecurity(
        removed_token_ids=state.session_ids(users),
        provider_users=[
            provider_user_message(replace(user, confirmed_at_ms=now_ms, expires_at_ms=0))
            for user in stored
        ],
    )


def _is_outdated(issued_at_ms: int, user: ProviderUser) -> bool:
    """An older JWT must not bring back a lost group, nor one of unknown age end a suspension."""
    return issued_at_ms < user.confirmed_at_ms if issued_at_ms else user.is_suspended


def _is_obsolete(user: ProviderUser, now_ms: int, lifetime_ms: int) -> bool:
    if user.is_suspended:
        return user.confirmed_at_ms + lifetime_ms <= now_ms
    return user.expires_at_ms <= now_ms
