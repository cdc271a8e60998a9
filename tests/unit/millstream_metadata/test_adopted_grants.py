"""The image stores the sources of a grant, and removes the grant with its last source."""

import pytest

from millstream_metadata.adopted_grants import check_version
from millstream_metadata.security_records import changed, snapshot_of
from millstream_metadata.security_state import SecurityState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity

ACL = {"principal": "User:ann", "resource_name": "orders", "permission": "ACL_PERMISSION_ALLOW"}
FIRST, SECOND = ({"source": source, "acl": ACL} for source in ("first", "second"))
STATE = changed(
    SecurityState(), ChangeSecurity(acls=[ACL], adopted_grants=[FIRST, SECOND], local_names=["ann"])
)


def test_a_snapshot_keeps_the_sources_of_a_grant():
    assert len(STATE.adopted_grants) == 2
    assert changed(SecurityState(), snapshot_of(STATE)) == STATE


def test_a_grant_is_removed_with_its_last_source():
    state = STATE
    for _ in range(2):
        state = changed(state, ChangeSecurity(released_grants=[FIRST]))
        assert state.acls == STATE.acls
    assert changed(state, ChangeSecurity(released_grants=[SECOND])) == SecurityState()


def test_a_removed_grant_has_no_sources_and_cannot_be_adopted():
    state = changed(STATE, ChangeSecurity(removed_acls=[ACL]))
    assert changed(state, ChangeSecurity(adopted_grants=[FIRST])) == SecurityState()


def test_a_source_cannot_release_a_grant_that_it_has_not_adopted():
    state = changed(SecurityState(), ChangeSecurity(acls=[ACL]))
    assert changed(state, ChangeSecurity(released_grants=[FIRST])) == state


def test_only_changes_with_sources_need_metadata_version_18():
    check_version(ChangeSecurity(acls=[ACL]), 17)
    check_version(snapshot_of(STATE), 18)
    with pytest.raises(ServiceError, match="need metadata version 18"):
        check_version(snapshot_of(STATE), 17)
