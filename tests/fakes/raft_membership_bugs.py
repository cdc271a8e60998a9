"""Bugs to plant in the membership code, to show that the campaigns would find them."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from millstream_raft.adapter.core import RaftCore
from millstream_raft.adapter.members import PySyncObjMembers
from millstream_raft.adapter.patches import VoterNode
from millstream_raft.protocol.membership_history import MembershipHistory
from millstream_raft.storage import directory
from millstream_raft.storage.vote import VoteFile, VoteState
from tests.fakes.raft_cluster import stop_node

Planted = AbstractContextManager[Any]


def _wrapped(owner: Any, name: str, wrapper: Callable[..., Any]) -> Planted:
    """Replace a function with a wrapper, which receives the real function as its first argument."""
    real = getattr(owner, name)
    return patch.object(owner, name, lambda *arguments: wrapper(real, *arguments))


def effect_on_commit() -> Planted:
    """A promoted learner counts for the majorities only once its promotion is committed."""

    def follow(real: Any, core: RaftCore) -> None:
        real(core)
        voters = core.committed_membership.voters.keys() & core._members.followers
        core._node._SyncObj__otherNodes = set(map(VoterNode, voters))
        core._node._SyncObj__readonlyNodes = set(map(VoterNode, core._members.followers - voters))

    return _wrapped(RaftCore, "_follow_membership", follow)


def survives_truncation() -> Planted:
    """A membership stays in effect after its entry was replaced."""

    def follow(real: Any, history: MembershipHistory, *arguments: Any) -> None:
        before = history.latest
        real(history, *arguments)
        if history.latest.index < before.index:
            history._logged.append(before)

    return _wrapped(MembershipHistory, "follow", follow)


def snapshot_without_membership() -> Planted:
    """A snapshot has no membership."""
    return _in_snapshots(lambda core: None)


def snapshot_with_newest_membership() -> Planted:
    """A snapshot has the newest membership, even if that comes after its last entry."""
    return _in_snapshots(lambda core: core.membership if core.membership.index else None)


def _in_snapshots(chosen: Callable[[RaftCore], Any]) -> Planted:
    def dump(real: Any, core: RaftCore, *arguments: Any) -> Any:
        snapshot = real(core, *arguments)
        snapshot.membership = chosen(core)
        return snapshot

    return _wrapped(RaftCore, "dump", dump)


def learners_count() -> Planted:
    """The library counts the learners for its majorities."""

    def follow(real: Any, members: PySyncObjMembers, membership: Any, *arguments: Any) -> Any:
        return real(
            members, replace(membership, voters=membership.members, learners={}), *arguments
        )

    return _wrapped(PySyncObjMembers, "follow", follow)


def learners_stand() -> Planted:
    """A learner stands for election."""
    return _wrapped(
        RaftCore,
        "_may_start_election",
        lambda real, core: real(core) or core.node_id in core.membership.learners,
    )


def stale_match_index() -> Planted:
    """The leader keeps the match index of a removed node when it adds that id again."""

    def assign(real: Any, members: Any, voters: Any, readers: Any, added: Any, *rest: Any) -> None:
        real(members, voters, readers, frozenset(), *rest)

    return _wrapped(PySyncObjMembers, "_assign", assign)


def rejoined_id_votes() -> Planted:
    """``format --join`` creates an empty folder that may vote at once."""
    return patch.object(directory, "_non_voting", lambda point: VoteState(point.term))


def identity_without_membership() -> Planted:
    """``format --join`` does not store the membership, so the node acts on outdated ones."""
    return _wrapped(
        directory, "_encode_identity", lambda real, one: real(replace(one, membership=None))
    )


def removal_before_commit() -> Planted:
    """A removed node receives its removal before that is committed."""

    def to_inform(members: PySyncObjMembers, membership: Any) -> Any:
        return members._removed if membership.index == members._removed_at else frozenset()

    return patch.object(PySyncObjMembers, "_to_inform", to_inform)


def non_voting_too_late() -> Planted:
    """``format --join`` completes the folder, and only then marks it as non-voting. Only a crash
    between these steps shows the bug."""

    def make_folder(real: Any, path: str, identity: Any, vote_state: VoteState, files: Any) -> None:
        real(path, identity, replace(vote_state, non_voting_until=0), files)
        if vote_state.non_voting_until:
            VoteFile(path, files, stop_node).set_non_voting_until(vote_state.non_voting_until)

    return _wrapped(directory, "_make_folder", make_folder)


#: The bugs for ``make campaign NAME=raft-fuzz`` to find.
BUGS: dict[str, Callable[[], Planted]] = {
    bug.__name__: bug
    for bug in (
        effect_on_commit,
        survives_truncation,
        snapshot_without_membership,
        snapshot_with_newest_membership,
        learners_count,
        learners_stand,
        stale_match_index,
        rejoined_id_votes,
        identity_without_membership,
        removal_before_commit,
    )
}
