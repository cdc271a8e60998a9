"""The identity with which a rule searches.

A rule has no credential. If its owner came from the identity provider, it searches with the user
groups that the cluster has stored for the owner, and fails once they expire.
"""

from millstream.shared.units import UNITS_MS
from millstream.shared.wording import counted
from millstream.v1.alert_service_pb2 import AlertEvent
from millstream_metadata.catalog import Catalog
from millstream_metadata.security.principals import ADMIN_NAME, NO_GROUPS, principal_text
from millstream_metadata.security_state import SecurityState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import AlertOwner
from millstream_server.runtime.rpc.access import Operation
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.authorization.authorizer import Authorizer
from millstream_server.security.serving.user_deletion import deleted_owner

_WARNING_MS = 7 * UNITS_MS["d"]
_RENEW = "the owner can renew them with single sign-on or by storing a rule with a JWT"
_ADOPT = "an administrator can take the rule over with `millstream alert adopt`"


def owner_of(caller: Caller, security: SecurityState) -> AlertOwner:
    """Return the owner of a rule that the caller stores. It is the user and not the credential, so
    that a rule survives the rotation of a token and the expiry of a JWT."""
    method = caller.login.method if caller.login else ""
    has_groups = bool(caller.groups) or security.is_provider_user(caller.principal)
    return AlertOwner(
        user=caller.principal,
        address=caller.address,
        has_stored_credentials=method in ("password", "token") and caller.principal != ADMIN_NAME,
        is_provider_user=method in ("jwt", "sso") and has_groups,
    )


def owner_of_event(event: AlertEvent, catalog: Catalog) -> str:
    """Return the owner of an event in the history while that user still owns its rule, and
    otherwise the empty string. The name alone may have passed to a new user."""
    record = catalog.rules.get(event.rule)
    if record is None or event.time_ms < record.created_ms:
        return ""
    return event.owner if event.owner == principal_text(record.owner.user) else ""


def owner_caller(
    owner: AlertOwner, authorizer: Authorizer, now_ms: int, operation: Operation = Operation.READ
) -> Caller:
    """Return a caller with the owner's current permissions for an operation. Raises ServiceError
    if the user was deleted or can no longer log in, because ACLs may still apply to the name."""
    security = authorizer.plane.image.security
    if owner == deleted_owner():
        raise ServiceError(Reason.PERMISSION_DENIED, f"the rule's owner was deleted; {_ADOPT}")
    if owner.has_stored_credentials and not _can_log_in(security, owner.user, now_ms):
        raise ServiceError(
            Reason.PERMISSION_DENIED,
            f"the rule's owner {principal_text(owner.user)} no longer has a password or a valid "
            f"token; {_ADOPT}",
        )
    uses_groups = _uses_stored_groups(owner, security)
    groups = security.current_groups(owner.user, now_ms) if uses_groups else NO_GROUPS
    # Without the groups, the rule would escape the ACLs that deny one of them.
    if groups is None:
        stored = security.provider_users.get(owner.user)
        if stored is not None and stored.is_suspended:
            problem = (
                "are unknown since a rejected login or `millstream user unbind`, so the rule is "
                f"suspended; it resumes after a login with groups, or {_ADOPT}"
            )
        elif stored is not None:
            problem = f"have expired; {_RENEW}, or {_ADOPT}"
        else:
            # Expired groups remain only until another user's login, so their absence is ambiguous.
            problem = f"were deleted with the user, or after they expired; {_ADOPT}, or {_RENEW}"
        raise ServiceError(
            Reason.PERMISSION_DENIED,
            f"the user groups of the rule's owner {principal_text(owner.user)} {problem}",
        )
    return rule_reader(Caller(owner.user, owner.address, groups=groups), authorizer, operation)


def rule_reader(
    caller: Caller, authorizer: Authorizer, operation: Operation = Operation.READ
) -> Caller:
    """Return the caller with the permissions that its rules have."""
    return caller._replace(access=authorizer.access_of(caller, "EvaluateAlertRule", operation))


def expiry_warning(owner: AlertOwner, security: SecurityState, now_ms: int) -> str:
    """Return a warning if the owner's user groups expire soon, and otherwise the empty string."""
    stored = security.provider_users.get(owner.user)
    if stored is None or not _uses_stored_groups(owner, security):
        return ""
    left_ms = stored.expires_at_ms - now_ms
    lifetime_ms = stored.expires_at_ms - stored.confirmed_at_ms
    if not 0 < left_ms <= min(_WARNING_MS, lifetime_ms // 4):
        return ""
    days = -(-left_ms // UNITS_MS["d"])
    return (
        f"The rule fails within {counted(days, 'day')}, when the user groups of its owner "
        f"{principal_text(owner.user)} expire; {_RENEW}, or {_ADOPT}."
    )


def _uses_stored_groups(owner: AlertOwner, security: SecurityState) -> bool:
    """The rule may be older than its owner's first login with groups."""
    return owner.is_provider_user or (
        not owner.has_stored_credentials and security.is_provider_user(owner.user)
    )


def _can_log_in(security: SecurityState, user: str, now_ms: int) -> bool:
    return security.has_password(user) or any(
        token.user == user and not token.single_sign_on and not 0 < token.expires_at_ms <= now_ms
        for token in security.tokens.values()
    )
