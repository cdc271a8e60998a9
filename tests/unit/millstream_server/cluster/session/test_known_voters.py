"""A node starts with its configured metadata nodes, and then follows the quorum's voters."""

from millstream_raft.membership.members import Membership
from millstream_server.cluster.session.metadata_channels import MetadataChannels

CONFIGURED = [(1, "a:1"), (2, "b:1")]
REPLACED = Membership(50, {4: "d:1", 5: "e:1"})


def test_the_initial_voters_keep_their_configured_addresses_and_are_not_stored():
    stored = []
    channels = MetadataChannels(CONFIGURED, store=stored.append)
    channels.learn(Membership(0, {1: "other:1", 3: "c:1"}))
    assert (channels.voters, stored) == ({1: "a:1", 3: "c:1"}, [])


def test_new_voters_replace_the_configured_nodes_and_are_stored_once():
    stored = []
    channels = MetadataChannels(CONFIGURED, store=stored.append)
    assert channels.learn(REPLACED)
    assert channels.learn(REPLACED)
    assert (channels.addresses, stored) == (["d:1", "e:1"], [REPLACED])


def test_after_a_restart_an_older_membership_is_ignored():
    channels = MetadataChannels(CONFIGURED, stored=REPLACED)
    assert not channels.learn(Membership(20, {1: "a:1"}))
    assert channels.voters == REPLACED.voters
    assert sorted(channels.addresses) == ["a:1", "b:1", "d:1", "e:1"]


def test_the_configured_nodes_are_tried_again_if_no_voter_responds():
    channels = MetadataChannels(CONFIGURED)
    channels.learn(REPLACED)
    channels.start_over()
    assert channels.addresses == ["d:1", "e:1", "a:1", "b:1"]
