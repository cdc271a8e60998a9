"""The identity with which a rule searches."""

from millstream_metadata.security.principals import ADMIN_NAME, principal_text
from millstream_metadata.security_state import SecurityState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import AlertOwner
from millstream_server.runtime.rpc.access import Operation
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.authorization.authorizer import Authorizer
from millstream_server.security.serving.changes import has_password


def owner_of(caller: Caller) -> AlertOwner:
    """Return the owner of a rule that the caller stores. It is the user and not the credential, so
    that a rule survives the rotation of a token and the expiry of a JWT."""
    method = caller.login.method if caller.login else ""
    return AlertOwner(
        user=caller.principal,
        address=caller.address,
        has_stored_credentials=method in ("password", "token") and caller.principal != ADMIN_NAME,
    )


def owner_caller(owner: AlertOwner, authorizer: Authorizer, now_ms: int) -> Caller:
    """Return a caller with the owner's current permissions to read. Raises ServiceError if the
    user was deleted, because the ACLs of a deleted user remain."""
    security = authorizer.plane.image.security
    if owner.has_stored_credentials and not _can_log_in(security, owner.user, now_ms):
        raise ServiceError(
            Reason.PERMISSION_DENIED,
            f"the rule's owner {principal_text(owner.user)} no longer has a password or a valid "
            "token; an administrator can take the rule over with `millstream alert adopt`",
        )
    caller = Caller(owner.user, owner.address)
    return caller._replace(access=authorizer.access_of(caller, "EvaluateAlertRule", Operation.READ))


def _can_log_in(security: SecurityState, user: str, now_ms: int) -> bool:
    return has_password(security, user) or any(
        token.user == user and not 0 < token.expires_at_ms <= now_ms
        for token in security.tokens.values()
    )
