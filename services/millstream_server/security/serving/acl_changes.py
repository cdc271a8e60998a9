"""Turns the valid ACLs of a request into a change, with the request's source. No I/O."""

from collections.abc import Sequence

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.adopted_grants import revoked_by
from millstream_metadata.security.principals import check_text
from millstream_metadata.security_records import acl_message, adopted_grant_message
from millstream_metadata.security_state import Acl, AdoptedGrant, SecurityState
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity


def creation(state: SecurityState, acls: Sequence[Acl], source: str) -> ChangeSecurity:
    """Return the change that adds the missing ACLs, and lets a source adopt the grants among all
    of them. Raises ServiceError INVALID_REQUEST."""
    check_text("the source", source)
    grants = (acl for acl in acls if source and acl.permission == pb.ACL_PERMISSION_ALLOW)
    adopted = {AdoptedGrant(source, acl) for acl in grants} - state.adopted_grants
    return ChangeSecurity(
        acls=[acl_message(acl) for acl in acls if acl not in state.acls],
        adopted_grants=map(adopted_grant_message, sorted(adopted)),
    )


def deletion(
    state: SecurityState, acls: Sequence[Acl], source: str
) -> tuple[ChangeSecurity, Sequence[Acl]]:
    """Return the change that removes the ACLs, or with which a source releases those that it has
    adopted. Also returns the ACLs that the change deletes."""
    if not source:
        return ChangeSecurity(removed_acls=map(acl_message, acls)), acls
    released = state.adopted_grants.intersection(AdoptedGrant(source, acl) for acl in acls)
    change = ChangeSecurity(released_grants=map(adopted_grant_message, sorted(released)))
    return change, sorted(revoked_by(state.adopted_grants, released))
