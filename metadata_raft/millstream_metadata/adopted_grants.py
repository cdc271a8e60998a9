"""The rules for grants that a source, such as a file of ``millstream cluster apply``, has adopted.

Several sources can declare the same grant, so it is removed only with its last source. The state
machine decides this, because two sources may release a grant at the same time.
"""

from collections.abc import Set

from millstream_metadata.metadata_version import GRANT_SOURCES_VERSION, check_allowed
from millstream_metadata.security_state import Acl, AdoptedGrant
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity


def revoked_by(adopted: Set[AdoptedGrant], released: Set[AdoptedGrant]) -> set[Acl]:
    """Return the grants that lose their last source."""
    if not released:
        return set()
    kept = {grant.acl for grant in adopted - released}
    return {grant.acl for grant in adopted & released} - kept


def check_version(change: ChangeSecurity, metadata_version: int) -> None:
    """Raise ServiceError UNSUPPORTED if some node might not know the change's sources."""
    if change.adopted_grants or change.released_grants:
        check_allowed("grants with a source", GRANT_SOURCES_VERSION, metadata_version)
