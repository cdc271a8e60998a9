"""Decides what the deletion of a user removes, so that a new user of that name inherits nothing.
No I/O."""

from collections.abc import Collection, Iterator

from millstream.v1 import security_service_pb2 as pb
from millstream.v1.dashboard_service_pb2 import Dashboard
from millstream.v1.saved_search_service_pb2 import SavedSearch
from millstream_metadata import security_records as records
from millstream_metadata.catalog import Catalog
from millstream_metadata.security.principals import ANONYMOUS, check_user_name, principal_text
from millstream_metadata.security_state import SecurityState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import (
    AlertOwner,
    AlertRuleRecord,
    ChangeCatalog,
    ChangeSecurity,
    ScramCredentialRecord,
)
from millstream_server.security.authentication import scram

# Far below the size limit of a Raft entry.
_DISOWNED_BYTES = 256 * 1024


def deleted_owner() -> AlertOwner:
    """Return the owner of a deleted user's rules. The anonymous user never has a credential, so
    these rules fail in every release, instead of searching without the user's denials."""
    return AlertOwner(has_stored_credentials=True)


def names_of(state: SecurityState, name: str) -> set[str]:
    """Return a user's name, and the other names of the user's account at the identity provider.
    Raises ServiceError INVALID_REQUEST for a name such as ``*``, whose ACLs are not one user's."""
    check_user_name(name)
    account = state.provider_accounts.get(name)
    return state.names_of(account) if account else {name}


def revocation(state: SecurityState, catalog: Catalog, name: str) -> ChangeSecurity:
    """Remove the passwords, tokens, sessions, stored groups and grants of a user. Denials remain,
    because a certificate or a JWT may still have the name. Names stay bound to their account for
    the same reason. Raises ServiceError, with UNKNOWN_CREDENTIAL if nothing is left of the user."""
    names = names_of(state, name)
    principals = set(map(principal_text, names))
    token_ids = {token.token_id for token in state.tokens.values() if token.user == name}
    token_ids.update(state.session_ids(names))
    change = ChangeSecurity(
        removed_token_ids=sorted(token_ids),
        removed_provider_users=sorted(names & state.provider_users.keys()),
        removed_acls=[
            records.acl_message(acl)
            for acl in sorted(state.acls)
            if acl.principal in principals and acl.permission == pb.ACL_PERMISSION_ALLOW
        ],
    )
    if not (change.ByteSize() or state.has_password(name) or disowning(catalog, names)):
        is_bound = name in state.provider_accounts
        advice = "; `millstream user unbind` releases the name" if is_bound else ""
        raise ServiceError(
            Reason.UNKNOWN_CREDENTIAL, f"user {name!r} has no password, token or grant{advice}"
        )
    change.removed_credentials.extend(
        ScramCredentialRecord(user=name, mechanism=mechanism) for mechanism in scram.HASH_NAMES
    )
    return change


def disowning(catalog: Catalog, names: Collection[str]) -> ChangeCatalog | None:
    """Return the next change that takes rules, saved searches and dashboards from these users, or
    None if they own nothing. An owner may read a rule's past results without any ACL."""
    change = ChangeCatalog(revision=catalog.revision + 1)
    size_bytes = 0
    for item in _owned(catalog, names):
        if size_bytes and size_bytes + item.ByteSize() > _DISOWNED_BYTES:
            break
        size_bytes += item.ByteSize()
        if isinstance(item, AlertRuleRecord):
            change.rules.append(item)
            change.rules[-1].owner.CopyFrom(deleted_owner())
        elif isinstance(item, SavedSearch):
            change.searches.append(item)
            change.searches[-1].owner = ANONYMOUS
        else:
            change.dashboards.append(item)
            change.dashboards[-1].owner = ANONYMOUS
    return change if size_bytes else None


def _owned(
    catalog: Catalog, names: Collection[str]
) -> Iterator[AlertRuleRecord | SavedSearch | Dashboard]:
    principals = set(map(principal_text, names))
    yield from (record for record in catalog.rules.values() if record.owner.user in names)
    yield from (search for search in catalog.searches.values() if search.owner in principals)
    yield from (each for each in catalog.dashboards.values() if each.owner in principals)
