"""Admin operations on users, API tokens, ACLs and quotas."""

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from millstream._admin.operation import Operation
from millstream._admin.security_types import (
    AccessDecision,
    Acl,
    AclFilter,
    CallerInfo,
    CallerPermissions,
    CreatedToken,
    ProviderAccountInfo,
    ProviderUserInfo,
    QuotaEntity,
    TokenInfo,
    UserInfo,
)
from millstream._client import methods
from millstream._client.config_values import in_unit
from millstream._errors import InvalidConfigError, InvalidRequestError, PermissionDeniedError
from millstream._loggers import get_logger
from millstream.shared.secrets import is_utf8
from millstream.shared.units import unit_of
from millstream.v1 import security_service_pb2 as pb

_log = get_logger("millstream")

# The fields of an ACL that are enums, with the prefix of their values.
_ENUMS: Mapping[str, tuple[Any, str]] = {
    "operation": (pb.AclOperation, "ACL_OPERATION_"),
    "resource_type": (pb.AclResourceType, "ACL_RESOURCE_TYPE_"),
    "pattern_type": (pb.AclPatternType, "ACL_PATTERN_TYPE_"),
    "permission": (pb.AclPermission, "ACL_PERMISSION_"),
}
_MECHANISMS = {
    pb.SCRAM_MECHANISM_SHA_256: "SCRAM-SHA-256",
    pb.SCRAM_MECHANISM_SHA_512: "SCRAM-SHA-512",
}
_LIFETIME_MS_MAX = 2**64 - 1


async def describe_caller(operation: Operation) -> CallerInfo:
    """Return the identity of the client."""
    found = await operation.call(methods.DESCRIBE_CALLER, pb.DescribeCallerRequest())
    return CallerInfo(
        found.principal,
        found.method,
        found.super_user,
        found.expires_at_ms or None,
        found.authentication_mode,
        found.authorization_mode,
        tuple(found.user_groups),
        found.display_name,
    )


async def describe_permissions(
    operation: Operation, topics: Iterable[str], groups: Iterable[str]
) -> CallerPermissions:
    """Return the operations that the client may perform."""
    request = pb.DescribePermissionsRequest(topics=topics, groups=groups)
    found = await operation.call(methods.DESCRIBE_PERMISSIONS, request)
    return CallerPermissions(
        _operations(found.cluster),
        _operations(found.any_topic),
        _operations(found.any_group),
        dict(zip(request.topics, map(_operations, found.topics), strict=True)),
        dict(zip(request.groups, map(_operations, found.groups), strict=True)),
    )


def _operations(permissions: pb.Permissions) -> frozenset[str]:
    kind, prefix = _ENUMS["operation"]
    known = (operation for operation in permissions.operations if operation in kind.values())
    return frozenset(kind.Name(number).removeprefix(prefix) for number in known)


async def alter_user(operation: Operation, name: str, password: str) -> bool:
    """Set the password of a user, and return True if the user had none."""
    if not password:
        raise InvalidRequestError("the password is empty")
    if not isinstance(password, str) or not is_utf8(password):
        raise InvalidRequestError("the password must be a string that is valid UTF-8")
    request = pb.AlterUserRequest(name=name, password=password)
    response = await operation.call(methods.ALTER_USER, request)
    if grants := [_acl(acl) for acl in response.existing_grants]:
        _log.warning("the new user %r already has these grants: %s", name, grants)
    return response.created


async def delete_user(operation: Operation, name: str) -> list[str]:
    """Delete the credentials and grants of a user, and return the ids of the revoked tokens."""
    response = await operation.call(methods.DELETE_USER, pb.DeleteUserRequest(name=name))
    if not response.deleted_acls:  # A node of version 0.7.0 keeps the grants.
        grants = AclFilter(principal=f"User:{name}", permission="ALLOW")
        with suppress(PermissionDeniedError):  # The caller has deleted their own user.
            await delete_acls(operation, [grants], "", validate_only=False)
    return list(response.revoked_token_ids)


async def list_users(operation: Operation) -> list[UserInfo]:
    """Return the users that have a password."""
    response = await operation.call(methods.LIST_USERS, pb.ListUsersRequest())
    return [
        UserInfo(
            user.name,
            {
                _MECHANISMS.get(credential.mechanism, "UNKNOWN"): credential.iterations
                for credential in user.credentials
            },
        )
        for user in response.users
    ]


async def list_provider_users(operation: Operation) -> list[ProviderUserInfo]:
    """Return the users of the identity provider whose groups the cluster has stored."""
    response = await operation.call(methods.LIST_USERS, pb.ListUsersRequest())
    return [
        ProviderUserInfo(user.name, tuple(user.groups), user.confirmed_at_ms, user.expires_at_ms)
        for user in response.provider_users
    ]


async def list_provider_accounts(operation: Operation) -> list[ProviderAccountInfo]:
    """Return the user names that are bound to accounts at the identity provider."""
    response = await operation.call(methods.LIST_USERS, pb.ListUsersRequest())
    return [
        ProviderAccountInfo(account.name, account.issuer, account.subject, account.display_name)
        for account in response.provider_accounts
    ]


async def unbind_users(operation: Operation, names: Iterable[str]) -> None:
    """Release user names from their accounts."""
    request = pb.UnbindUsersRequest(names=[names] if isinstance(names, str) else names)
    await operation.call(methods.UNBIND_USERS, request)


async def create_token(
    operation: Operation, user: str, description: str, lifetime_ms: float | None
) -> CreatedToken:
    """Issue a token."""
    # On the wire, 0 means that the token never expires.
    if lifetime_ms is not None and not 0 < lifetime_ms <= _LIFETIME_MS_MAX:
        raise InvalidRequestError("the lifetime must be greater than 0, and at most 100 years")
    request = pb.CreateTokenRequest(
        user=user, description=description, lifetime_ms=math.ceil(lifetime_ms or 0)
    )
    response = await operation.call(methods.CREATE_TOKEN, request)
    grants = tuple(map(_acl, response.existing_grants))
    return CreatedToken(_token(response.token), response.secret, grants)


async def revoke_token(operation: Operation, token_id: str) -> None:
    """Revoke a token."""
    await operation.call(methods.REVOKE_TOKEN, pb.RevokeTokenRequest(token_id=token_id))


async def list_tokens(operation: Operation) -> list[TokenInfo]:
    """Return all tokens."""
    response = await operation.call(methods.LIST_TOKENS, pb.ListTokensRequest())
    return [_token(token) for token in response.tokens]


async def create_acls(operation: Operation, acls: Iterable[Acl], source: str) -> list[Acl]:
    """Add ACLs, and return those that are new."""
    request = pb.CreateAclsRequest(acls=[_message(acl) for acl in acls], source=source)
    if not request.acls:
        return []
    return [_acl(acl) for acl in (await operation.call(methods.CREATE_ACLS, request)).created]


async def delete_acls(
    operation: Operation, filters: Iterable[Acl | AclFilter], source: str, validate_only: bool
) -> list[Acl]:
    """Delete the ACLs that match any of the filters, and return them."""
    request = pb.DeleteAclsRequest(
        filters=[_filter(acl_filter) for acl_filter in filters],
        source=source,
        validate_only=validate_only,
    )
    return [_acl(acl) for acl in (await operation.call(methods.DELETE_ACLS, request)).deleted]


async def list_acls(operation: Operation, wanted: AclFilter | None) -> list[Acl]:
    """Return the ACLs that match a filter."""
    request = pb.ListAclsRequest(filter=_filter(wanted or AclFilter()))
    return [_acl(acl) for acl in (await operation.call(methods.LIST_ACLS, request)).acls]


async def list_acl_sources(operation: Operation) -> dict[Acl, set[str]]:
    """Return all ACLs with the sources that have adopted them."""
    response = await operation.call(methods.LIST_ACLS, pb.ListAclsRequest())
    sources: dict[Acl, set[str]] = {_acl(acl): set() for acl in response.acls}
    for grant in response.adopted_grants:
        sources[_acl(grant.acl)].add(grant.source)
    return sources


async def check_access(
    operation: Operation, user_groups: Iterable[str], /, **fields: str
) -> AccessDecision:
    """Explain the decision about the operation that the request's ``fields`` describe."""
    if isinstance(user_groups, str):
        raise InvalidRequestError("user_groups must be a list of names, not a string")
    request = pb.CheckAccessRequest(user_groups=user_groups, **_with_enums(fields))
    found = await operation.call(methods.CHECK_ACCESS, request)
    acl = _acl(found.acl) if found.HasField("acl") else None
    return AccessDecision(found.allowed, found.explanation, acl, found.authorization_mode)


async def alter_quotas(
    operation: Operation,
    entity: QuotaEntity,
    limits: Mapping[str, float | str | None],
    validate_only: bool,
) -> None:
    """Set and remove the quotas of one entity."""
    request = pb.AlterQuotasRequest(
        entity=pb.QuotaEntity(user=entity.user, client_id=entity.client_id),
        set={key: _limit(key, value) for key, value in limits.items() if value is not None},
        unset=[key for key, value in limits.items() if value is None],
        validate_only=validate_only,
    )
    await operation.call(methods.ALTER_QUOTAS, request)


def _limit(key: str, value: float | str) -> float:
    if unit := unit_of(key):
        return in_unit(key, value, unit, whole=False)
    if isinstance(value, str):
        raise InvalidConfigError(f"{key} must be a number, not {value!r}")
    return value


async def list_quotas(operation: Operation) -> dict[QuotaEntity, dict[str, float]]:
    """Return the limits of each entity."""
    response = await operation.call(methods.LIST_QUOTAS, pb.ListQuotasRequest())
    return {
        QuotaEntity(
            quota.entity.user if quota.entity.HasField("user") else None,
            quota.entity.client_id if quota.entity.HasField("client_id") else None,
        ): dict(sorted(quota.limits.items()))
        for quota in response.quotas
    }


def _token(token: pb.Token) -> TokenInfo:
    expires_at_ms = token.expires_at_ms or None
    return TokenInfo(
        token.token_id, token.user, token.description, token.created_at_ms, expires_at_ms
    )


def _acl(message: pb.Acl) -> Acl:
    names = {
        name: enum.Name(getattr(message, name)).removeprefix(prefix)
        for name, (enum, prefix) in _ENUMS.items()
    }
    return Acl(message.principal, resource_name=message.resource_name, host=message.host, **names)


def _filter(wanted: Acl | AclFilter) -> pb.Acl:
    """On the wire, an empty field matches everything, which a caller must ask for with None."""
    message = _message(wanted)
    for name, value in asdict(wanted).items():
        is_cluster_name = (
            name == "resource_name" and message.resource_type == pb.ACL_RESOURCE_TYPE_CLUSTER
        )
        if value == "" and not is_cluster_name:
            raise InvalidRequestError(f"the {name.replace('_', ' ')} of an ACL filter is empty")
    return message


def _message(acl: Acl | AclFilter) -> pb.Acl:
    return pb.Acl(**_with_enums(asdict(acl)))


def _with_enums(fields: Mapping[str, str | None]) -> dict[str, Any]:
    """Replace the names of enum values with their numbers. Raises InvalidRequestError."""
    converted: dict[str, Any] = dict(fields)
    for name, (enum, prefix) in _ENUMS.items():
        if (text := fields.get(name)) is None:
            continue
        known = {key.removeprefix(prefix): number for key, number in enum.items() if number}
        converted[name] = known.get(str(text).upper().replace("-", "_"))
        if converted[name] is None:
            raise InvalidRequestError(
                f"the {name.replace('_', ' ')} {text!r} is unknown: use one of {', '.join(known)}"
            )
    return converted
