"""The names of local users, including those who have no stored credential.

ACLs outlive a user's credentials, and the users of certificates are never stored. The image keeps
such a name for as long as an ACL has it, so that the identity provider's users cannot inherit the
ACL. An ACL for any other name may be meant for a provider's user who has not logged in yet.
"""

from collections.abc import Iterable

from millstream_metadata.security_state import USER_PREFIX, Acl, SecurityState
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity


def local_users(state: SecurityState, syslog_user: str = "") -> dict[str, str]:
    """Return the local names to which ACLs apply, each with a description of its owner."""
    owners = dict.fromkeys(
        state.local_names,
        "a client certificate or a former local user, until an administrator has deleted all ACLs "
        "that name it",
    )
    for token in state.tokens.values():
        if not token.single_sign_on:
            owners[token.user] = "a local user with an API token"
    for user, _ in state.credentials:
        owners[user] = "a local user with a password"
    if syslog_user:
        owners[syslog_user] = "the senders of syslog (syslog.user)"
    return owners


def users_with_acls(acls: Iterable[Acl]) -> frozenset[str]:
    """Return the names of the users that the ACLs name."""
    return frozenset(
        acl.principal.removeprefix(USER_PREFIX)
        for acl in acls
        if acl.principal.startswith(USER_PREFIX)
    )


def users_losing_credentials(state: SecurityState, change: ChangeSecurity) -> list[str]:
    """Return the local users of whom a change removes a password or an API token."""
    users = {
        removed.user
        for removed in change.removed_credentials
        if (removed.user, removed.mechanism) in state.credentials
    }
    for token_id in change.removed_token_ids:
        token = state.tokens.get(token_id)
        if token is not None and not token.single_sign_on:
            users.add(token.user)
    return sorted(users)


def local_names_after(
    state: SecurityState, change: ChangeSecurity, acls: frozenset[Acl]
) -> frozenset[str]:
    """Return the stored names after a change that results in these ACLs."""
    if not (change.local_names or change.removed_acls or change.released_grants):
        return state.local_names
    return state.local_names.union(change.local_names) & users_with_acls(acls)
