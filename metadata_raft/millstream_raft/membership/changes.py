"""Decides the next membership for an operator's request.

Each function changes at most one voter, so a majority of the old voters and a majority of the new
ones always have a voter in common. ``current`` is the set of members that have acknowledged an
entry that was created after the request arrived: they are running, reachable and caught up.
"""

from collections.abc import Mapping, Set

from msgspec.structs import replace

from millstream_raft.membership.members import Membership

#: Every entry is sent to every member, and more voters than this add no useful safety.
MEMBERS_MAX = 9


class ChangeRefused(Exception):
    """The change is not valid for this membership. The message says why."""


class MajorityAtRisk(ChangeRefused):
    """After the change, the members that respond now would not be a majority of the voters."""


def with_learner(membership: Membership, node_id: int, address: str) -> Membership:
    """Add a node that is not a member as a learner. Raises ChangeRefused."""
    if len(membership.members) >= MEMBERS_MAX:
        raise ChangeRefused(f"the quorum already has {MEMBERS_MAX} members, which is the limit")
    _check_free(membership, node_id, address)
    return replace(membership, learners={**membership.learners, node_id: address})


def with_promotion(membership: Membership, node_id: int, current: Set[int]) -> Membership:
    """Make a learner a voter. Raises MajorityAtRisk."""
    voters = {**membership.voters, node_id: membership.learners[node_id]}
    _check_majority(voters, current)
    return replace(membership, voters=voters, learners=_without(membership.learners, node_id))


def with_removal(membership: Membership, node_id: int, current: Set[int]) -> Membership:
    """Remove a voter or a learner. Raises ChangeRefused."""
    voters = _without(membership.voters, node_id)
    if not voters:
        raise MajorityAtRisk(f"node {node_id} is the only voter: add another voter first")
    _check_majority(voters, current)
    return replace(membership, voters=voters, learners=_without(membership.learners, node_id))


def with_address(membership: Membership, node_id: int, address: str) -> Membership:
    """Change the address of a voter or a learner. Raises ChangeRefused."""
    _check_free(membership, node_id, address)
    if node_id in membership.voters:
        return replace(membership, voters={**membership.voters, node_id: address})
    return replace(membership, learners={**membership.learners, node_id: address})


def _check_free(membership: Membership, node_id: int, address: str) -> None:
    for other, taken in membership.members.items():
        if taken == address and other != node_id:
            raise ChangeRefused(f"{address} is the address of node {other}")


def _check_majority(voters: Mapping[int, str], current: Set[int]) -> None:
    missing = sorted(voters.keys() - current)
    if 2 * len(missing) >= len(voters):
        raise MajorityAtRisk(
            f"the quorum would lose its majority: the voters would be {_listed(sorted(voters))}, "
            f"and there is no response from {_listed(missing)}. Start or remove the voters that "
            "are down first"
        )


def _listed(node_ids: list[int]) -> str:
    return ", ".join(map(str, node_ids))


def _without(members: Mapping[int, str], node_id: int) -> dict[int, str]:
    return {member_id: address for member_id, address in members.items() if member_id != node_id}
