"""The addresses at which a metadata node reaches the others."""

from millstream_raft.membership.addresses import AddressBook, AnnouncedAddress, PeerRoute
from millstream_raft.membership.members import Membership, initial_membership

STORED = Membership(40, {1: "a:1", 2: "b:1", 3: "c:1"})
OUTDATED = {1: "a:1", 2: "old:1", 9: "gone:1"}


def test_the_initial_voters_have_the_configured_addresses():
    book = AddressBook(1, {1: "a:1", 2: "proxy:1", 9: "later:1"}, "own:1")
    announced = {2: AnnouncedAddress("b:1", 0)}
    assert book.resolve(initial_membership((1, 2)), announced).voters == {1: "a:1", 2: "proxy:1"}
    assert book.routes(initial_membership((1, 2)), announced) == {2: PeerRoute("proxy:1", False)}


def test_stored_addresses_replace_the_configured_ones():
    assert AddressBook(1, OUTDATED, "a:1").resolve(STORED, {}) == STORED


def test_a_node_that_was_given_a_new_address_also_tries_the_configured_addresses_of_others():
    book = AddressBook(1, {1: "new-a:1", 2: "new-b:1"}, "new-a:1")
    assert book.routes(STORED, {}) == {
        2: PeerRoute("b:1", False, "new-b:1"),
        3: PeerRoute("c:1", False),
    }
    assert book.routes(STORED, {2: AnnouncedAddress("b:1", 40)})[2] == PeerRoute("b:1", False)


def test_such_a_node_does_not_spread_addresses_from_its_settings_which_may_be_outdated():
    book = AddressBook(1, {2: "old:1"}, "new-a:1")
    assert book.resolve(STORED, {}).voters == {1: "new-a:1", 2: "b:1", 3: "c:1"}


def test_a_node_that_advertises_another_name_than_its_entry_has_not_moved():
    assert AddressBook(1, OUTDATED, "public:1").resolve(STORED, {}) == STORED


def test_a_node_that_announces_a_new_address_is_reached_there_unless_its_log_is_older():
    book = AddressBook(1, {}, "a:1")
    routes = book.routes(
        STORED, {2: AnnouncedAddress("new:1", 40), 3: AnnouncedAddress("stale:1", 39)}
    )
    assert routes == {2: PeerRoute("new:1", False), 3: PeerRoute("c:1", False)}


def test_a_node_responds_to_a_leader_that_its_log_does_not_name():
    routes = AddressBook(1, {}, "a:1").routes(STORED, {5: AnnouncedAddress("e:1", 90)})
    assert routes[5] == PeerRoute("e:1", True)


def test_a_node_that_is_not_a_member_only_responds():
    book = AddressBook(4, {1: "a:1"}, "d:1")
    assert book.routes(STORED, {}) == {}
    assert book.routes(STORED, {2: AnnouncedAddress("b:1", 41)}) == {2: PeerRoute("b:1", True)}
