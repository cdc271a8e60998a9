"""A membership: the voters and learners of the quorum from one entry of the log onward."""

from collections.abc import Iterable, Mapping

from google.protobuf.message import DecodeError
from msgspec import Struct

from millstream_protocol.v1 import raft_pb2 as wire

#: The first byte of its command. PySyncObj uses other numbers for its own kinds.
KIND_MEMBERSHIP = 16
_KIND = bytes([KIND_MEMBERSHIP])


class Membership(Struct, frozen=True):
    """The members of the quorum, each with its host:port."""

    #: Index of the entry that introduced this membership, or 0 for the initial voters.
    index: int
    voters: Mapping[int, str]
    #: A learner receives the log, but counts for no majority and never stands for election.
    learners: Mapping[int, str] = {}
    #: By node id, the lowest membership index that its current folder can have (``superseded``).
    minimum_indexes: Mapping[int, int] = {}

    @property
    def members(self) -> dict[int, str]:
        """The voters and the learners."""
        return {**self.voters, **self.learners}


def initial_membership(voter_ids: Iterable[int]) -> Membership:
    """The membership with which a quorum was formed. Its addresses are empty, because they come
    from the settings of each node."""
    return Membership(0, dict.fromkeys(sorted(voter_ids), ""))


def membership_message(membership: Membership) -> wire.RaftMembership:
    """Convert a membership to Protobuf."""
    return wire.RaftMembership(
        index=membership.index,
        voters=membership.voters,
        learners=membership.learners,
        minimum_indexes=membership.minimum_indexes,
    )


def membership_from(message: wire.RaftMembership) -> Membership:
    """Convert a membership from Protobuf. Raises ValueError."""
    voters, learners = dict(sorted(message.voters.items())), dict(sorted(message.learners.items()))
    if not voters or voters.keys() & learners.keys() or 0 in voters or 0 in learners:
        raise ValueError(f"invalid voters {list(voters)} and learners {list(learners)}")
    return Membership(message.index, voters, learners, dict(message.minimum_indexes))


def membership_command(membership: Membership) -> bytes:
    """Encode a membership as the command of the log entry at its index."""
    return _KIND + membership_message(membership).SerializeToString(deterministic=True)


def membership_in(command: bytes) -> Membership | None:
    """Decode the command of a log entry; None if it is of another kind. Raises ValueError."""
    if command[:1] != _KIND:
        return None
    try:
        return membership_from(wire.RaftMembership.FromString(command[1:]))
    except DecodeError as error:
        raise ValueError("not a membership") from error
