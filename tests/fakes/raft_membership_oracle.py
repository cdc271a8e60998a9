"""Checks Raft's guarantees in a quorum whose members change.

The oracle decodes the memberships in the journals itself, and keeps its own copy of the committed
log. It shares no code with ``MembershipHistory``. Sections refer to Ongaro's thesis.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import combinations
from typing import Any, NamedTuple

from millstream_protocol.v1 import raft_pb2 as wire
from millstream_raft.membership.members import KIND_MEMBERSHIP, Membership
from millstream_raft.raft_messages import (
    FIRST_ENTRY,
    AppendEntries,
    LogEntry,
    RaftEnvelope,
    RaftPosition,
)
from tests.fakes.raft_invariants import Invariants, counted_but_not_held
from tests.fakes.raft_views import View
from tests.fakes.raft_witness import Violation


class Members(NamedTuple):
    """The oracle's form of a membership."""

    at: int
    voters: frozenset[int]
    learners: frozenset[int] = frozenset()
    addresses: frozenset[tuple[int, str]] = frozenset()

    @property
    def ids(self) -> frozenset[int]:
        return self.voters | self.learners

    def has_majority_in(self, nodes: Iterable[int]) -> bool:
        return 2 * len(self.voters.intersection(nodes)) > len(self.voters)


def members_of(membership: Membership | wire.RaftMembership) -> Members:
    """Convert a membership that a node reports or stores."""
    addresses = {**membership.voters, **membership.learners}
    return Members(
        membership.index,
        frozenset(membership.voters),
        frozenset(membership.learners),
        frozenset((node, address) for node, address in addresses.items() if address),
    )


@lru_cache(maxsize=1024)
def _decoded(command: bytes) -> Members:
    return members_of(wire.RaftMembership.FromString(command[1:]))


def memberships_in(entries: Iterable[LogEntry]) -> list[Members]:
    """Decode the memberships among these entries."""
    return [_decoded(entry.command) for entry in entries if entry.command[0] == KIND_MEMBERSHIP]


class MembershipOracle:
    """Implements ``Witness``. Every check raises Violation."""

    def __init__(self, voters: Iterable[int], views: Mapping[int, View]) -> None:
        #: The current view of each node. For a node that is down, this is its disk's content.
        self.views = dict(views)
        #: The committed memberships, oldest first.
        self.memberships = [Members(0, frozenset(voters))]
        self._committed = [FIRST_ENTRY]
        #: By term, the last entry that was first seen as committed on a node in that term.
        self._committed_in: dict[int, RaftPosition] = {}
        self._leaders: dict[int, int] = {}
        #: By node, the committed membership when its folder was formatted.
        self._formatted = dict.fromkeys(views, self.memberships[0])
        #: By node, the last views of the folders that its id had before.
        self._wiped: dict[int, list[View]] = {node: [] for node in views}
        self._non_voting: set[int] = set()
        self._invariants = Invariants()
        #: The nodes that changed since the last ``look``.
        self._stepped = set(views)
        #: By node, the term and index of its last entry, and its membership.
        self._ends: dict[int, tuple[tuple[int, int], Members]] = {}
        #: The state at the last check of elections, which need not be repeated.
        self._checked: object = None

    # The reports of the schedule.

    def stepped(self, node: int, after: View, sender: int, envelope: RaftEnvelope | None) -> None:
        """A node ticked (no envelope) or received a message."""
        before, self.views[node] = self.views[node], after
        self._stepped.add(node)
        # A leader that crashes while it stores a newer term has not changed its role yet. If it
        # kept the role without a crash, its next step would show that.
        if after.leads and not (before.leads and after.term > before.term):
            self._check_leader(node, before, after)
        self._note_commit(node, before, after)
        message = envelope and envelope.message
        if isinstance(message, AppendEntries) and memberships_in(message.entries):
            self._check_elections()  # Only some of the nodes have the change at this moment.

    def crashed(self, node: int, on_disk: Sequence[LogEntry]) -> None:
        """A node crashed, and ``on_disk`` has its remaining entries."""
        before = self.views[node]
        self.views[node] = replace(before, leads=False, entries=list(on_disk), matches={}, nexts={})
        self._stepped.add(node)

    def restarted(self, node: int, after: View) -> None:
        """A node is up again and has loaded its files."""
        self.views[node] = after
        self._stepped.add(node)

    def formatted(self, node: int, term: int, commit_index: int) -> None:
        """A node that is down has a new folder for joining. The arguments are the leader's."""
        if node in self.memberships[-1].ids:
            raise Violation("a member was formatted for joining", f"node {node}")
        self._wiped[node].append(self.views[node])
        self.views[node] = View(term, False, [FIRST_ENTRY], 1, 1, {}, {})
        self._formatted[node] = self._committed_at(commit_index)
        self._non_voting.add(node)
        self._stepped.add(node)

    # Facts from the logs.

    def effective(self, node: int) -> Members:
        """Return the newest membership in a node's journal, snapshot or identity (section 4.1)."""
        entries = self.views[node].entries
        logged = memberships_in(entries) or [self._committed_at(entries[0].index)]
        return max(logged[-1], self._formatted[node], key=lambda members: members.at)

    def possible(self) -> list[Members]:
        """Return the newest committed membership, and every uncommitted one in any journal."""
        found = [self.memberships[-1]]
        for view in self.views.values():
            first = max(0, len(self._committed) + 1 - view.entries[0].index)
            found += memberships_in(view.entries[first:])
        return found

    def _committed_at(self, index: int) -> Members:
        return next(members for members in reversed(self.memberships) if members.at <= index)

    # Checks after each step of a node.

    def _check_leader(self, node: int, before: View, after: View) -> None:
        if self._leaders.setdefault(after.term, node) != node:
            raise Violation("two leaders", f"in term {after.term}")
        if before.leads and before.term == after.term:
            return
        if node not in self.effective(node).voters:
            raise Violation("a node leads that is no voter", f"node {node}")
        for term, position in self._committed_in.items():  # leader completeness, section 3.6.3
            if term < after.term and not after.holds(position):
                raise Violation("a leader lacks a committed entry", f"node {node}: {position}")

    def _note_commit(self, node: int, before: View, after: View) -> None:
        led = before.leads or after.leads
        first = after.entries[0].index
        for index in range(max(first, before.commit_index + 1), after.commit_index + 1):
            entry = after.entries[index - first]
            if index > len(self._committed):
                if not led:
                    raise Violation("an entry is committed without a leader", f"{node}: {index}")
                if index <= after.applied_index:  # Otherwise the leader crashed in its sync.
                    self._commit(node, entry)
            elif self._committed[index - 1] != entry:
                raise Violation("two entries are committed at one index", f"node {node}: {index}")

    def _commit(self, node: int, entry: LogEntry) -> None:
        position = RaftPosition(entry.index, entry.term)
        holders = [
            other
            for other, view in self.views.items()
            if any(folder.holds(position) for folder in (view, *self._wiped[other]))
        ]
        if not self.effective(node).has_majority_in(holders):
            raise Violation("a leader commits without a majority", f"node {node}: {position}")
        self._committed.append(entry)
        self._committed_in[self.views[node].term] = position
        self.memberships += memberships_in([entry])

    # Checks after each event.

    def look(self, up: Mapping[int, Any]) -> None:
        """Check the whole quorum. ``up`` has the running processes."""
        stepped = [node for node in up if node in self._stepped]
        for node in stepped:
            if not up[node].core.non_voting_until:
                self._non_voting.discard(node)
        self._check_elections()
        self._stepped.clear()
        for node in stepped:
            self._check_memberships(node, up[node], self._ends[node][1])
            self._check_progress(node, up[node])

    def _check_progress(self, node: int, process: Any) -> None:
        view, members = self.views[node], self._ends[node][1].ids
        if view.leads:  # A removed node may have a new folder, and counts for nothing.
            view = replace(view, matches={n: at for n, at in view.matches.items() if n in members})
        for broken in (
            *self._invariants.went_back(node, process, view),
            *counted_but_not_held(node, view, self.views),
        ):
            raise Violation(*broken)

    def _check_memberships(self, node: int, process: Any, expected: Members) -> None:
        found = members_of(process.core.membership)
        if found != expected:
            raise Violation("a membership is not that of the log", f"node {node}: {found}")
        if process.snapshots.last is not None:
            stored = process.snapshots.membership
            in_snapshot = self.memberships[0] if stored is None else members_of(stored)
            if in_snapshot != self._committed_at(process.snapshots.last.index):
                raise Violation("a snapshot has a wrong membership", f"node {node}: {in_snapshot}")
        if members_of(process.core.committed_membership) not in self.memberships:
            raise Violation("an uncommitted membership counts as committed", f"node {node}")

    def _check_elections(self) -> None:
        """Check who could win an election if all messages in flight were lost now. This finds a
        violation without waiting for the one election that would show it."""
        for node in self._stepped:
            end = self.views[node].entries[-1]
            self._ends[node] = ((end.term, end.index), self.effective(node))
        last = self._committed[-1]
        checked, self._checked = self._checked, (dict(self._ends), set(self._non_voting), last)
        if checked == self._checked:
            return
        position = RaftPosition(last.index, last.term)
        voting = sorted(self.views.keys() - self._non_voting)
        for node in voting:
            if not self.views[node].holds(position) and self._could_win(node, voting):
                raise Violation(
                    "a node that lacks a committed entry could be elected",
                    f"node {node} lacks {position}",
                )
        possible = set(self.possible())
        if len(possible) == 1:
            return
        voters = [node for node in voting if any(node in members.voters for members in possible)]
        for group in (one for size in range(len(voters)) for one in combinations(voters, size + 1)):
            is_quorum = all(members.has_majority_in(group) for members in possible)
            if is_quorum and not any(self._could_win(node, group) for node in group):
                raise Violation(
                    "a majority of the old and new voters could elect nobody", f"nodes {group}"
                )

    def _could_win(self, node: int, voting: Iterable[int]) -> bool:
        end, members = self._ends[node]
        votes = (other for other in voting if self._ends[other][0] <= end)
        return node in members.voters and members.has_majority_in(votes)
