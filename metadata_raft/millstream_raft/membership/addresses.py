"""Decides at which addresses a metadata node reaches the others.

The initial voters have the addresses in each node's settings. After the first change, the log has
the addresses. A wrong address can cost availability but never safety, because the hello of a stream
names its sender and its receiver.
"""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from millstream_raft.membership.members import Membership


class AnnouncedAddress(Struct, frozen=True):
    """The address in the hello of an open stream from another node."""

    address: str
    #: Index of the sender's newest membership.
    membership_index: int


class PeerRoute(Struct, frozen=True):
    """The connection to keep to another metadata node."""

    address: str
    #: True if the connection exists only to respond to that node's own stream.
    is_response: bool
    #: Another address, which is tried in turn with the first. Empty: none.
    fallback: str = ""

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses to try."""
        return (self.address, self.fallback) if self.fallback else (self.address,)


class AddressBook(Struct, frozen=True):
    """The addresses in one node's settings."""

    node_id: int
    #: The nodes in ``controller.quorum.voters``.
    configured: Mapping[int, str]
    #: The address that this node advertises; empty if it listens on all interfaces without one.
    advertised: str = ""

    def resolve(
        self, membership: Membership, announced: Mapping[int, AnnouncedAddress]
    ) -> Membership:
        """Return the membership with the addresses to use. An address is empty if it is unknown."""
        preferred: dict[int, str] = {}
        if membership.index == 0:
            preferred = {self.node_id: self.advertised, **self.configured}
        elif self._has_moved(membership):
            preferred = {self.node_id: self.advertised}
        for peer, hello in announced.items():
            if 0 < membership.index <= hello.membership_index or not (
                membership.index or peer in preferred
            ):
                preferred[peer] = hello.address
        voters, learners = (
            {member_id: preferred.get(member_id) or stored for member_id, stored in members.items()}
            for members in (membership.voters, membership.learners)
        )
        return replace(membership, voters=voters, learners=learners)

    def routes(
        self, membership: Membership, announced: Mapping[int, AnnouncedAddress]
    ) -> dict[int, PeerRoute]:
        """Return the connections to keep, by node id. A member connects to all other members. Every
        node also responds to the nodes that connect to it, because its log may be too old to name
        the leader."""
        routes = {peer: PeerRoute(hello.address, True) for peer, hello in announced.items()}
        if self.node_id in membership.members:
            # The others may have moved too, and no majority could record that.
            guesses = self.configured if membership.index and self._has_moved(membership) else {}
            for peer, address in self.resolve(membership, announced).members.items():
                hello = announced.get(peer)
                if hello is not None and hello.membership_index > membership.index:
                    address = hello.address
                if peer != self.node_id and address:
                    guess = guesses.get(peer, address) if hello is None else address
                    routes[peer] = PeerRoute(address, False, "" if guess == address else guess)
        return routes

    def _has_moved(self, membership: Membership) -> bool:
        """True if this node's settings agree on another address for it than the log has."""
        stored = membership.members.get(self.node_id, self.advertised)
        is_agreed = self.configured.get(self.node_id, self.advertised) == self.advertised
        return bool(self.advertised) and is_agreed and stored != self.advertised
