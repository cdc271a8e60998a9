"""Validates the requests of ``SecurityService``, and turns them into changes. No I/O."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata import security_records as records
from millstream_metadata.security import acls, quotas
from millstream_metadata.security.aliases import Aliases, folded
from millstream_metadata.security.log_topics import ClusterLogTopics
from millstream_metadata.security.principals import check_text, check_user_name, principals_of_user
from millstream_metadata.security_state import (
    USER_PREFIX,
    Acl,
    ScramCredential,
    SecurityState,
    Token,
)
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import (
    ChangeSecurity,
    QuotaRecord,
    ScramCredentialRecord,
)
from millstream_server.security.authentication import scram
from millstream_server.security.authentication.tokens import hash_of
from millstream_server.security.serving.limits import ACLS_PER_REQUEST_MAX, password_problem
from millstream_server.security.serving.provider_users import suspension

NAMES_PER_REQUEST_MAX = 1000
_SALT_BYTES_MAX = 128
_DAY_MS = 86_400_000
_LIFETIME_MS_MAX = 36_500 * _DAY_MS
# An expired token is kept for this long, so that a login with it reports the expiry.
_EXPIRED_TOKEN_MS = 7 * _DAY_MS


def check_user_change(request: pb.AlterUserRequest) -> None:
    """Raise ServiceError INVALID_REQUEST if the request is invalid."""
    check_user_name(request.name)
    mechanisms = [
        *(salted_password.mechanism for salted_password in request.salted_passwords),
        *request.deleted_mechanisms,
    ]
    if bool(request.password) == bool(mechanisms):
        raise _invalid("set either a password, or changes for individual mechanisms")
    if problem := password_problem(request.password):
        raise _invalid(problem)
    if request.password and ":" in request.name:
        raise _invalid(
            f"the user {request.name!r} cannot have a password, because HTTP's Basic scheme does "
            "not allow a colon in a user name: choose another name, or create a token"
        )
    if len(set(mechanisms)) < len(mechanisms) or not scram.HASH_NAMES.keys() >= set(mechanisms):
        raise _invalid("each mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512, and appear once")
    for salted_password in request.salted_passwords:
        if not scram.ITERATIONS_MIN <= salted_password.iterations <= scram.ITERATIONS_MAX:
            raise _invalid(
                f"iterations must be between {scram.ITERATIONS_MIN} and {scram.ITERATIONS_MAX}"
            )
        if not 0 < len(salted_password.salt) <= _SALT_BYTES_MAX:
            raise _invalid(f"the salt must have between 1 and {_SALT_BYTES_MAX} bytes")
        # Kafka accepts other lengths than that of the hash, and the tests of kafka-go rely on it.
        # ``scram.credential_of`` makes such a credential unusable.
        if not salted_password.salted_password:
            raise _invalid("the salted password is empty")


def user_change(
    state: SecurityState,
    request: pb.AlterUserRequest,
    hashed: Mapping[scram.Mechanism, ScramCredential],
) -> ChangeSecurity:
    """``hashed`` has the credentials for the request's password. Raises ServiceError."""
    name, credentials = request.name, dict(hashed)
    for salted_password in request.salted_passwords:
        credentials[salted_password.mechanism] = scram.credential_of(
            salted_password.mechanism,
            salted_password.iterations,
            salted_password.salt,
            salted_password.salted_password,
        )
    if any((name, mechanism) not in state.credentials for mechanism in request.deleted_mechanisms):
        raise ServiceError(
            Reason.UNKNOWN_CREDENTIAL, f"user {name!r} has no credential for this mechanism"
        )
    return ChangeSecurity(
        credentials=[
            records.credential_record(name, *credential) for credential in credentials.items()
        ],
        removed_credentials=[
            ScramCredentialRecord(user=name, mechanism=mechanism)
            for mechanism in request.deleted_mechanisms
        ],
    )


def unbinding(state: SecurityState, names: Sequence[str], now_ms: int) -> ChangeSecurity:
    """Release names from their accounts, and suspend them. This separates the names of a renamed
    account, so each gets a copy of the others' denials. Raises ServiceError."""
    if not 0 < len(names) <= NAMES_PER_REQUEST_MAX:
        raise _invalid(f"a request must have between 1 and {NAMES_PER_REQUEST_MAX} names")
    for name in names:
        check_user_name(name)
        if name not in state.provider_accounts:
            raise ServiceError(
                Reason.UNKNOWN_CREDENTIAL, f"the name {name!r} is not bound to an account"
            )
    denials = defaultdict(list)
    for acl in state.acls:
        if acl.permission == pb.ACL_PERMISSION_DENY and acl.principal.startswith(USER_PREFIX):
            denials[folded(acl.principal.removeprefix(USER_PREFIX))].append(acl)
    aliases = Aliases.of(state)
    separated = {user for name in names for user in aliases.renamed.get(name, ())}
    copies = {
        acl._replace(principal=USER_PREFIX + user)
        for user in separated
        for alias in aliases.folded_names(user)
        if alias != folded(user)
        for acl in denials[alias]
    }
    # Nothing would update the stored groups any more. They are omitted, to fit into a Raft entry.
    change = suspension(state, set(names), now_ms)
    for user in change.provider_users:
        user.ClearField("groups")
    change.removed_provider_accounts.extend(names)
    change.acls.extend(map(records.acl_message, sorted(copies)))
    return change


def token_creation(
    state: SecurityState,
    request: pb.CreateTokenRequest,
    token_id: str,
    secret: str,
    now_ms: int,
    *,
    reached_ms: int,
    single_sign_on: bool = False,
) -> ChangeSecurity:
    """Add a token, and remove those that expired long before ``reached_ms``. Raises
    ServiceError."""
    check_user_name(request.user)
    check_text("the description", request.description)
    if request.lifetime_ms > _LIFETIME_MS_MAX:
        raise _invalid("the lifetime can be at most 100 years")
    expires_at_ms = now_ms + request.lifetime_ms if request.lifetime_ms else 0
    token = Token(
        token_id,
        request.user,
        request.description,
        now_ms,
        expires_at_ms,
        hash_of(secret),
        single_sign_on,
    )
    return ChangeSecurity(
        tokens=[records.token_record(token)],
        removed_token_ids=[
            old.token_id
            for old in state.tokens.values()
            if 0 < old.expires_at_ms < reached_ms - _EXPIRED_TOKEN_MS
        ],
    )


def valid_acls(request: pb.CreateAclsRequest) -> list[Acl]:
    """Return the distinct ACLs of a request. Raises ServiceError INVALID_REQUEST."""
    if not 0 < len(request.acls) <= ACLS_PER_REQUEST_MAX:
        raise _invalid(f"a request must have between 1 and {ACLS_PER_REQUEST_MAX} ACLs")
    return sorted({acls.validated(records.acl_of(acl)) for acl in request.acls})


def matching_acls(
    state: SecurityState, filters: Iterable[pb.Acl], log_topics: ClusterLogTopics
) -> list[Acl]:
    """Return the ACLs that match any of the filters. Raises ServiceError INVALID_REQUEST."""
    wanted = {
        acl_filter._replace(host=acl_filter.host and acls.checked_host(acl_filter.host))
        for acl_filter in map(records.acl_of, filters)
    }
    if len(wanted) > ACLS_PER_REQUEST_MAX:
        raise _invalid(f"a request can have at most {ACLS_PER_REQUEST_MAX} filters")
    partial = [acl for acl in wanted if acl not in state.acls]
    return sorted(
        acl
        for acl in state.acls
        if acl in wanted or any(acls.matches(acl_filter, acl, log_topics) for acl_filter in partial)
    )


def quota_change(request: pb.AlterQuotasRequest) -> ChangeSecurity:
    """Raises ServiceError INVALID_REQUEST."""
    quotas.check_entity(records.entity_of(request.entity))
    if not request.set and not request.unset:
        raise _invalid("the request neither sets nor removes a quota")
    for key, value in request.set.items():
        quotas.check_limit(key, value)
    for key in request.unset:
        quotas.check_key(key)
        if key in request.set:
            raise _invalid(f"{key} is both set and removed")
    entity = request.entity
    return ChangeSecurity(
        quotas=[QuotaRecord(entity=entity, key=key, value=request.set[key]) for key in request.set],
        removed_quotas=[QuotaRecord(entity=entity, key=key) for key in set(request.unset)],
    )


def existing_grants(state: SecurityState, name: str) -> list[pb.Acl]:
    """Return the grants that a new credential gets from its user name, sorted."""
    principals = principals_of_user(name)
    applying = sorted(acl for acl in state.acls if acl.principal in principals)
    return [
        records.acl_message(acl) for acl in applying if acl.permission == pb.ACL_PERMISSION_ALLOW
    ]


def _invalid(problem: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, problem)
