"""Applies a ``ChangeSecurity`` command, and converts between the state and its messages.

A snapshot stores the state as the command that builds it from an empty state.
"""

import sys
from collections.abc import Sized

from millstream.v1 import security_service_pb2 as public
from millstream_metadata.adopted_grants import revoked_by
from millstream_metadata.local_names import local_names_after
from millstream_metadata.mappings import updated
from millstream_metadata.security_state import (
    Acl,
    AdoptedGrant,
    ProviderAccount,
    ProviderUser,
    QuotaEntity,
    ScramCredential,
    SecurityState,
    Token,
)
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb

#: The limit for each kind of item. Every node holds all items in memory.
ITEMS_MAX = 10_000
#: The limit on the groups of all users of the identity provider together.
MEMBERSHIPS_MAX = 250_000


def changed(state: SecurityState, change: pb.ChangeSecurity) -> SecurityState:
    """Return the state after a change. Raises ServiceError if it has too many items, or binds
    a name that is taken."""
    accounts = {account.name: _account_of(account) for account in change.provider_accounts}
    # Two first logins can race on different brokers.
    if any(map(state.is_bound_to_another, accounts.values())):
        raise ServiceError(Reason.INVALID_REQUEST, "the user name belongs to another account")
    removed_token_ids = list(change.removed_token_ids)
    if change.removed_provider_accounts:
        removed_token_ids += state.session_ids(set(change.removed_provider_accounts))
    acls, adopted_grants = _acls_after(state, change)
    after = SecurityState(
        updated(
            state.credentials,
            [
                (removed_credential.user, removed_credential.mechanism)
                for removed_credential in change.removed_credentials
            ],
            {
                (credential.user, credential.mechanism): _credential_of(credential)
                for credential in change.credentials
            },
        ),
        updated(
            state.tokens,
            removed_token_ids,
            {token.token.token_id: _token_of(token) for token in change.tokens},
        ),
        acls,
        updated(
            state.quotas,
            [
                (entity_of(removed_quota.entity), removed_quota.key)
                for removed_quota in change.removed_quotas
            ],
            {(entity_of(quota.entity), quota.key): quota.value for quota in change.quotas},
        ),
        updated(
            state.provider_users,
            change.removed_provider_users,
            {user.name: _provider_user_of(user) for user in change.provider_users},
        ),
        local_names_after(state, change, acls),
        updated(state.provider_accounts, change.removed_provider_accounts, accounts),
        adopted_grants,
    )
    _check_count("SCRAM credentials", after.credentials)
    _check_count("API tokens", after.tokens)
    _check_count("ACLs", after.acls)
    _check_count("grants in all sources together", after.adopted_grants)
    _check_count("quota limits", after.quotas)
    _check_count("users of the identity provider", after.provider_users)
    _check_count("bound names, which `millstream user unbind` releases", after.provider_accounts)
    if change.provider_users:
        _check_memberships(after)
    return after


def _acls_after(
    state: SecurityState, change: pb.ChangeSecurity
) -> tuple[frozenset[Acl], frozenset[AdoptedGrant]]:
    """A removed ACL loses its sources, so that they cannot revoke a later grant that equals it."""
    if not (change.acls or change.removed_acls or change.adopted_grants or change.released_grants):
        return state.acls, state.adopted_grants
    released = set(map(_adopted_grant_of, change.released_grants))
    removed = {*map(acl_of, change.removed_acls), *revoked_by(state.adopted_grants, released)}
    acls = state.acls.difference(removed).union(map(acl_of, change.acls))
    kept = (grant for grant in state.adopted_grants - released if grant.acl not in removed)
    added = (grant for grant in map(_adopted_grant_of, change.adopted_grants) if grant.acl in acls)
    return acls, frozenset((*kept, *added))


def snapshot_of(state: SecurityState) -> pb.ChangeSecurity:
    """Return the change that builds this state. Equal states give equal messages."""
    return pb.ChangeSecurity(
        credentials=[
            credential_record(*key, state.credentials[key]) for key in sorted(state.credentials)
        ],
        tokens=[token_record(state.tokens[token_id]) for token_id in sorted(state.tokens)],
        acls=map(acl_message, sorted(state.acls)),
        quotas=[
            pb.QuotaRecord(entity=entity_message(entity), key=key, value=state.quotas[entity, key])
            for entity, key in sorted(
                state.quotas, key=lambda pair: (entity_order(pair[0]), pair[1])
            )
        ],
        provider_users=[
            provider_user_message(state.provider_users[name])
            for name in sorted(state.provider_users)
        ],
        local_names=sorted(state.local_names),
        provider_accounts=[
            account_message(state.provider_accounts[name])
            for name in sorted(state.provider_accounts)
        ],
        adopted_grants=map(adopted_grant_message, sorted(state.adopted_grants)),
    )


def acl_of(message: public.Acl) -> Acl:
    """Convert a message, without validating it."""
    return Acl(*(getattr(message, name) for name in Acl._fields))


def acl_message(acl: Acl) -> public.Acl:
    """Convert an ACL to its message."""
    return public.Acl(**acl._asdict())


def adopted_grant_message(grant: AdoptedGrant) -> public.AdoptedGrant:
    """Convert an adopted grant to its message."""
    return public.AdoptedGrant(source=grant.source, acl=acl_message(grant.acl))


def entity_of(message: public.QuotaEntity) -> QuotaEntity:
    """Convert a message, without validating it."""
    return QuotaEntity(
        message.user if message.HasField("user") else None,
        message.client_id if message.HasField("client_id") else None,
    )


def entity_message(entity: QuotaEntity) -> public.QuotaEntity:
    """Convert an entity to its message."""
    return public.QuotaEntity(user=entity.user, client_id=entity.client_id)


def entity_order(entity: QuotaEntity) -> tuple[bool, str, bool, str]:
    """Return the sort key of an entity. Users come before client ids."""
    user, client_id = entity
    return user is None, user or "", client_id is not None, client_id or ""


def credential_record(
    user: str, mechanism: public.ScramMechanism.ValueType, credential: ScramCredential
) -> pb.ScramCredentialRecord:
    """Convert a credential to its stored form."""
    return pb.ScramCredentialRecord(
        user=user,
        mechanism=mechanism,
        iterations=credential.iterations,
        salt=credential.salt,
        stored_key=credential.stored_key,
        server_key=credential.server_key,
    )


def token_message(token: Token) -> public.Token:
    """Return the public fields of a token."""
    return public.Token(
        token_id=token.token_id,
        user=token.user,
        description=token.description,
        created_at_ms=token.created_at_ms,
        expires_at_ms=token.expires_at_ms,
        single_sign_on=token.single_sign_on,
    )


def token_record(token: Token) -> pb.TokenRecord:
    """Convert a token to its stored form."""
    return pb.TokenRecord(token=token_message(token), secret_hash=token.secret_hash)


def provider_user_message(user: ProviderUser) -> public.ProviderUser:
    """Convert a user of the identity provider to its message."""
    return public.ProviderUser(
        name=user.name,
        groups=sorted(user.groups),
        confirmed_at_ms=user.confirmed_at_ms,
        expires_at_ms=user.expires_at_ms,
    )


def account_message(account: ProviderAccount) -> public.ProviderAccount:
    """Convert an account at the identity provider to its message."""
    return public.ProviderAccount(
        name=account.name,
        issuer=account.issuer,
        subject=account.subject,
        display_name=account.display_name,
    )


def _adopted_grant_of(message: public.AdoptedGrant) -> AdoptedGrant:
    return AdoptedGrant(sys.intern(message.source), acl_of(message.acl))


def _account_of(message: public.ProviderAccount) -> ProviderAccount:
    issuer = sys.intern(message.issuer)
    return ProviderAccount(message.name, issuer, message.subject, message.display_name)


def _provider_user_of(message: public.ProviderUser) -> ProviderUser:
    # Colleagues share most of their groups, so each name is kept in memory once.
    groups = frozenset(map(sys.intern, message.groups))
    return ProviderUser(message.name, groups, message.confirmed_at_ms, message.expires_at_ms)


def _credential_of(record: pb.ScramCredentialRecord) -> ScramCredential:
    return ScramCredential(record.iterations, record.salt, record.stored_key, record.server_key)


def _token_of(record: pb.TokenRecord) -> Token:
    token = record.token
    return Token(
        token.token_id,
        token.user,
        token.description,
        token.created_at_ms,
        token.expires_at_ms,
        record.secret_hash,
        token.single_sign_on,
    )


def _check_count(kind: str, items: Sized) -> None:
    if len(items) > ITEMS_MAX:
        raise ServiceError(Reason.INVALID_REQUEST, f"a cluster can have at most {ITEMS_MAX} {kind}")


def _check_memberships(state: SecurityState) -> None:
    if sum(len(user.groups) for user in state.provider_users.values()) > MEMBERSHIPS_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"a cluster can store at most {MEMBERSHIPS_MAX} memberships in groups of users: let "
            "the identity provider send only the groups that ACLs name",
        )
