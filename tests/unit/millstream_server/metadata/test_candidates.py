"""Mistakes in a request to change the quorum are found before anything changes."""

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_raft.membership.members import Membership
from millstream_server.metadata.candidates import check_addresses, check_candidate, checked_address

ADD, REMOVE = public.QUORUM_CHANGE_ADD, public.QUORUM_CHANGE_REMOVE
FOUND = {"cluster_id": "c", "node_id": 2, "initial_voter_ids": [1], "advertised_address": "b:1"}


def test_an_address_gets_its_standard_spelling():
    request = public.AlterQuorumRequest(change=ADD, node_id=2, address="[fd00:0::1]:9092")
    assert checked_address(request) == "[fd00::1]:9092"


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"node_id": 2}, "type of the change"),
        ({"change": 9, "node_id": 2}, "type of the change"),
        ({"change": REMOVE}, "node id"),
        ({"change": REMOVE, "node_id": 2, "address": "b:1"}, "takes no address"),
        ({"change": ADD, "node_id": 2, "address": "b"}, "is not host:port"),
        ({"change": ADD, "node_id": 2, "address": "0.0.0.0:9092"}, "cannot connect"),
        ({"change": ADD, "node_id": 2, "address": "b:0"}, "cannot connect"),
        ({"change": ADD, "node_id": 2, "address": "b" * 999 + ":1"}, "too long"),
    ],
)
def test_a_malformed_request_is_rejected(fields, message):
    with pytest.raises(ServiceError, match=message):
        checked_address(public.AlterQuorumRequest(**fields))


def test_loopback_addresses_work_only_if_all_members_have_them():
    check_addresses(Membership(0, {1: "127.0.0.1:1"}, {2: "localhost:2"}))
    check_addresses(Membership(0, {1: "a:1"}, {2: "b:1"}))
    with pytest.raises(ServiceError, match=r"node 1 has the address 127\.0\.0\.1:1"):
        check_addresses(Membership(0, {1: "127.0.0.1:1"}, {2: "b:1"}))


@pytest.mark.parametrize("advertised", ["b:1", ""])
def test_a_node_that_was_formatted_for_this_quorum_is_accepted(advertised):
    found = pb.DescribeQuorumResponse(**FOUND | {"advertised_address": advertised})
    check_candidate(2, "b:1", found, "c", frozenset({1}))


@pytest.mark.parametrize(
    ("difference", "message"),
    [
        ({"node_id": 3}, "is node 3 of cluster c"),
        ({"cluster_id": "other"}, "of cluster other"),
        ({"initial_voter_ids": [2]}, "format --join"),
        ({"advertised_address": "other:1"}, "advertises other:1"),
    ],
)
def test_any_other_node_is_rejected(difference, message):
    found = pb.DescribeQuorumResponse(**FOUND | difference)
    with pytest.raises(ServiceError, match=message):
        check_candidate(2, "b:1", found, "c", frozenset({1}))
