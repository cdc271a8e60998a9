"""The limits that requests are checked against."""

from millstream_server.coordinator.groups.handlers.admission import GroupAdmission
from millstream_server.coordinator.groups.handlers.membership import JoinRequest
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.records import ClassicMember, MemberMetadata


def test_the_poll_interval_of_a_member_is_not_capped():
    admission, longest_ms = GroupAdmission(CoordinatorConfig()), 2**31 - 1
    member = MemberMetadata(
        topics=("a",), session_timeout_ms=9_000, rebalance_timeout_ms=longest_ms
    )
    joining = admission.check_join(JoinRequest("g", "", 0, member))
    classic = admission.check_classic_member("consumer", ClassicMember(member, (("range", b""),)))
    assert joining.metadata.rebalance_timeout_ms == longest_ms
    assert classic.metadata.rebalance_timeout_ms == longest_ms
