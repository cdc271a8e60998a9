"""One metadata node's part in Raft, on PySyncObj. In this file, "the library" is PySyncObj."""

import math
from collections.abc import Callable, Collection, Mapping
from typing import Any, NoReturn

from msgspec.structs import replace

from millstream_raft.adapter.journal import PySyncObjJournal
from millstream_raft.adapter.members import PySyncObjMembers
from millstream_raft.adapter.messages import from_pysyncobj, to_pysyncobj
from millstream_raft.adapter.node import PySyncObjNode
from millstream_raft.adapter.patches import VoterNode, enter_environment, syncobj
from millstream_raft.adapter.snapshots import PySyncObjSnapshots
from millstream_raft.consensus import NotProposed
from millstream_raft.directory_errors import describe_other_history, describe_superseded
from millstream_raft.interfaces import Clock, FailStop, Random
from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.membership.members import (
    KIND_MEMBERSHIP,
    Membership,
    initial_membership,
    membership_command,
)
from millstream_raft.membership.superseded import is_superseded
from millstream_raft.protocol.election_backoff import ElectionBackoff
from millstream_raft.protocol.first_election import FirstElection
from millstream_raft.protocol.membership_history import MembershipHistory
from millstream_raft.protocol.message_filter import MessageFilter, NodeView
from millstream_raft.protocol.non_voting import NonVotingPeriod, shows_loss
from millstream_raft.protocol.own_history import (
    FOUNDING_INDEX,
    Meeting,
    OwnHistory,
    proposes_history,
)
from millstream_raft.protocol.timeout_extension import TimeoutExtension
from millstream_raft.raft_config import RaftConfig
from millstream_raft.raft_messages import (
    KIND_BATCH,
    KIND_NOTHING,
    AppendEntries,
    AppendReply,
    EntriesLost,
    InstallSnapshot,
    LeaderLeaves,
    LogEntry,
    Message,
    RaftEnvelope,
    RaftPosition,
    RequestVote,
    TermNotice,
)
from millstream_raft.rules import ALL_RULES, RaftRule
from millstream_raft.storage.history_file import HistoryFile
from millstream_raft.storage.journal import EMPTY_MARK, Journal
from millstream_raft.storage.snapshot_file import RaftSnapshot, SnapshotFile
from millstream_raft.storage.vote import VoteFile

# A voter is silent once it has not responded to the leader for this long. That is about 60
# heartbeats, and far longer than the delays on a busy machine. Elections do not depend on it.
_SILENT_MS = 5_000

#: Called once with the result of a proposal that was applied, or with None if another leader's
#: entry replaced it. Never called if the node cannot determine the outcome of the proposal.
ProposalDone = Callable[[list[bytes] | None], None]


def _answering(done: ProposalDone) -> Callable[[list[bytes] | None, int], None]:
    """Return a callback for the library. Proposals are never forwarded to another leader, so every
    failure is definite."""
    return lambda result, reason: done(result if reason == syncobj.FAIL_REASON.SUCCESS else None)


class RaftCore:
    """One voter. Only one thread at a time may call its methods, and they wait only for the disk.
    They call ``apply``, ``dump``, ``restore`` and ``send`` on the same thread."""

    def __init__(
        self,
        node_id: int,
        voter_ids: Collection[int],
        *,
        journal: Journal,
        votes: VoteFile,
        history: HistoryFile,
        snapshots: SnapshotFile,
        apply: Callable[[int, bytes], list[bytes]],
        dump: Callable[[], bytes],
        restore: Callable[[int, bytes], None],
        send: Callable[[int, RaftEnvelope], bool],
        config: RaftConfig,
        clock: Clock,
        random: Random,
        fail_stop: FailStop,
        rules: frozenset[RaftRule] = ALL_RULES,
        formatted_with: Membership | None = None,
    ) -> None:
        """``voter_ids`` are the initial voters of the quorum. ``formatted_with`` is the membership
        in the folder's identity, if it has one."""
        self.node_id = node_id
        self._rules = rules
        self._fail_stop = fail_stop
        self._failure: str | None = None
        self._journal = journal
        self._votes = votes
        self._non_voting = NonVotingPeriod(node_id, votes, self.fail)
        self._history = OwnHistory(history, journal, random)
        #: True after this blank node has met an established history, until ``admit`` is called.
        self.awaits_admission = False
        self._first_election = FirstElection(
            set(voter_ids) - {node_id} if RaftRule.BEGIN_ONLY_IF_ALL_EMPTY in rules else ()
        )
        self._snapshots = snapshots
        self._apply, self._dump, self._restore = apply, dump, restore
        self._send = send
        self._config = config
        self._clock, self._random = clock, random
        self._filter = MessageFilter(rules)
        self._memberships = MembershipHistory(formatted_with or initial_membership(voter_ids))
        self._connected: set[int] = set()
        # When each node last sent a message or connected, but not before this node's election.
        self._last_contact_ms: dict[int, int] = {}
        self._leader_seen_ms: int | None = None
        self._extension = TimeoutExtension(config.election_timeout_min_ms)
        self._backoff = ElectionBackoff(config)
        # The term in which this node resigned as the leader because it is stopping.
        self._left_term: int | None = None
        self._enter()
        committed_index = 1 if snapshots.last is None else snapshots.last.index
        self._node = PySyncObjNode(
            node_id,
            config,
            PySyncObjJournal(journal, votes, committed_index, self._complete_entry),
            PySyncObjSnapshots(snapshots, self.dump, self.restore, self.fail, config),
            self.apply,
            self.send_from_pysyncobj,
        )
        self._members = PySyncObjMembers(self._node, node_id)
        if snapshots.last is not None:
            began_ms = clock.monotonic_ms()
            self._node._SyncObj__loadDumpFile(clearJournal=False)
            self._fail_again()
            # The time spent on loading the snapshot is not a silence of the leader.
            self._delay_election(clock.monotonic_ms() - began_ms)
        self._follow_membership()

    # Called by the driver.

    def tick(self) -> None:
        """Run the work that is due: elections, heartbeats, commits, applying entries and
        snapshots."""
        if self.awaits_admission:
            return
        self._enter()
        may_stand = self._may_start_election()
        if not may_stand:
            self._node._SyncObj__raftElectionDeadline = math.inf
        if self._journal.size_bytes > self._config.snapshot_journal_bytes:
            self._node.forceLogCompaction()
        term_before, led_before = self.term, self.leads
        self._node.doTick(0)
        self._adjust_timeouts(term_before, led_before=led_before)
        if not may_stand:
            self._postpone_election(self._config.election_timeout_max_ms)
        self._follow_membership()

    def _may_start_election(self) -> bool:
        # A snapshot raises the applied index, but the commit index follows only later.
        return (
            not self._non_voting.lasts(max(self.commit_index, self.applied_index))
            and self._left_term is None
            and self.node_id in self.membership.voters
            and not self.awaited_voters
        )

    def receive(self, sender: int, envelope: RaftEnvelope) -> None:
        """Process a message from another metadata node. The sender need not be a member as far as
        this node knows, because this node's log may be too old."""
        self._enter()
        if not (self._accepts_history(sender, envelope) and self._accepts_folder(sender, envelope)):
            return
        # The votes and acknowledgements of a blank voter count only for the start of a history.
        if envelope.history is None or envelope.history.is_established:
            self._votes.mark_seen(sender)
        if not self.leads:  # followers send nothing to each other, and a vote may elect this node
            self._last_contact_ms = dict.fromkeys(
                self._members.followers, self._clock.monotonic_ms()
            )
        now_ms = self._clock.monotonic_ms()
        self._last_contact_ms[sender] = now_ms
        self._note_for_backoff(sender, envelope, now_ms)
        match envelope.message:
            case EntriesLost(index):
                if index > self.commit_index:  # otherwise the message is outdated
                    self._non_voting.begin(sender, index, self._journal.last_index)
                return
            case RequestVote() if self._non_voting.until:
                return
            case RequestVote() if self.awaited_voters and proposes_history(envelope.message):
                return
            case LeaderLeaves(stand):
                if (envelope.sender_term, sender) == (self.term, self.leader_id):
                    self._leader_seen_ms = None
                    if stand:
                        self.campaign()
                return
        arrival = self._filter.arrive(sender, envelope, self._view(sender))
        if arrival.message is not None:
            self._deliver(VoterNode(sender), arrival.message)
            self._follow_membership()
        for reply in arrival.replies:
            self._send_message(sender, reply)
        # The id of a removed node may belong to a new, empty folder by now.
        is_follower = self.leads and sender in self.membership.members
        if is_follower and shows_loss(envelope, self.term, self.peer(sender)[1]):
            self._send_message(sender, EntriesLost(self._journal.last_index))

    def _accepts_history(self, sender: int, envelope: RaftEnvelope) -> bool:
        if self.awaits_admission:
            return False
        self._first_election.note_message(sender, envelope)
        other = envelope.history if RaftRule.OWN_HISTORY_ONLY in self._rules else None
        meeting = self._history.meet(
            sender,
            other,
            envelope.message,
            is_admitted=self._non_voting.until > 0,
            has_leader=self.leads or self._hears_leader(),
        )
        match meeting:
            case Meeting.NOTIFY:
                self._send_message(sender, TermNotice())
            case Meeting.AWAIT_ADMISSION:
                self.awaits_admission = True
                self._become_follower()
            case Meeting.STOP:
                assert other is not None
                self.fail(
                    describe_other_history(self.node_id, self.history_id, sender, other.history_id)
                )
        return meeting is Meeting.ACCEPT

    def _accepts_folder(self, sender: int, envelope: RaftEnvelope) -> bool:
        membership = self.membership
        if membership.index < envelope.receiver_minimum_index:
            self.fail(describe_superseded(self.node_id, sender))
        if not is_superseded(membership, sender, envelope.membership_index):
            return True
        if not isinstance(envelope.message, TermNotice):
            self._send_message(sender, TermNotice())  # The sender stops when it receives this.
        return False

    def admit(self, point: RecoveryPoint) -> None:
        """Join the history that this blank node has met, as a late voter with an empty log. After a
        crash before the last step, the node is still blank."""
        self._enter()
        assert self.awaits_admission
        self._votes.mark_journal(EMPTY_MARK)
        self._journal.clear()
        if point.term >= self.term:
            self._node._SyncObj__setCurrentTerm(point.term, point.leader_id)
        self._non_voting.begin_with_empty_log(point.index)
        self.awaits_admission = False

    def _note_for_backoff(self, sender: int, envelope: RaftEnvelope, now_ms: int) -> None:
        voters = self.membership.voters
        if sender not in voters:
            return
        self._backoff.note_message(sender, len(voters), now_ms)
        is_replication = isinstance(envelope.message, AppendEntries | InstallSnapshot | AppendReply)
        if is_replication and envelope.sender_term == self.term:
            self._backoff.note_replication(sender, now_ms)
            self._node.scale_timeouts(self._backoff.factor)

    def connected(self, peer: int) -> None:
        """Record that messages can now be sent to a voter."""
        self._enter()
        self._connected.add(peer)
        self._last_contact_ms[peer] = self._clock.monotonic_ms()
        if self.leader_id is None:  # elections may have failed for lack of this connection
            self._cancel_backoff()
        self._node._SyncObj__transport._onNodeConnected(VoterNode(peer))
        if self._knows_no_history():
            self._send_message(peer, TermNotice())  # The report for the peer's ``FirstElection``.

    def _knows_no_history(self) -> bool:
        return self.history_id is None and not (self.awaits_admission or self._non_voting.until)

    def disconnected(self, peer: int) -> None:
        """Record that messages can no longer be sent to a voter."""
        self._enter()
        self._connected.discard(peer)
        if peer == self.leader_id:  # load does not close a connection, so the leader may be dead
            self._delay_election(-self._extension.cancel())
        if self.leader_id in (peer, None) or not self._reaches_majority():
            self._cancel_backoff()
        self._node._SyncObj__transport._onNodeDisconnected(VoterNode(peer))

    def _reaches_majority(self) -> bool:
        voters = self.membership.voters.keys()
        return 2 * len(voters & {self.node_id, *self._connected}) > len(voters)

    def _cancel_backoff(self) -> None:
        was_lengthened = self._backoff.factor > 1
        self._backoff.reset()
        if was_lengthened:
            self._node.scale_timeouts(self._backoff.factor)
            running_s = self._node._SyncObj__raftElectionDeadline
            shortened_ms = self._clock.monotonic_ms() + self._node.draw_election_timeout_ms()
            self._node._SyncObj__raftElectionDeadline = min(running_s, shortened_ms / 1000)

    def propose(self, content: bytes, done: ProposalDone) -> None:
        """Add an entry to the log at the next tick, if this node still leads then."""
        self._enter()
        self._node._applyCommand(bytes([KIND_BATCH]) + content, _answering(done))

    def change_membership(self, wanted: Membership, done: ProposalDone) -> None:
        """Add a membership to the log now. ``wanted.index`` is the index of the membership that it
        replaces. Raises NotProposed."""
        self._enter()
        before = self.membership
        self._check_change(before, wanted)
        index = self._journal.last_index + 1
        command = membership_command(replace(wanted, index=index))
        self._journal.append(LogEntry(command, index, self.term))
        self._node._SyncObj__commandsWaitingCommit[index].append((self.term, _answering(done)))
        self._node._SyncObj__newAppendEntriesTime = 0
        self._members.note_removal(before.members.keys() - wanted.members.keys(), index)
        self._follow_membership()

    def _check_change(self, before: Membership, wanted: Membership) -> None:
        if not self.leads or self._left_term is not None:
            raise NotProposed("this node is not the leader", self.leader_id)
        if RaftRule.OWN_TERM_BEFORE_CHANGE in self._rules and not self.leads_and_is_current:
            raise NotProposed("the leader has not committed an entry of its term yet")
        if RaftRule.ONE_CHANGE_AT_A_TIME in self._rules and before.index > self.commit_index:
            raise NotProposed("the previous change of the members is not committed yet")
        if wanted.index != before.index:
            raise NotProposed("the members have changed in the meantime")
        if len(before.voters.keys() ^ wanted.voters.keys()) > 1:
            raise NotProposed("only one voter may be added or removed at a time")
        if self.node_id not in wanted.voters:  # the library counts the leader for every majority
            raise NotProposed("the leader must step down before it is removed")

    def forget_proposals(self) -> None:
        """Drop the proposals in progress without calling their callbacks. Called when the node has
        lost the leadership, because the library would never remove some of them (S9)."""
        self._node._SyncObj__commandsWaitingCommit.clear()

    def campaign(self) -> None:
        """Stand for election at the next tick."""
        self._node._SyncObj__raftElectionDeadline = 0

    def leave(self) -> None:
        """Resign as the leader, because this node is stopping."""
        self._enter()
        self._left_term = self.term if self.leads else None
        self._announce_resignation()

    def step_down(self) -> None:
        """Resign as the leader and become a follower, so that the next leader can remove this
        node."""
        self._enter()
        if self.leads:
            self._announce_resignation()
            self._become_follower()

    def _become_follower(self) -> None:
        self._node._SyncObj__setState(syncobj._RAFT_STATE.FOLLOWER)
        self._node._SyncObj__raftLeader = None
        self._postpone_election(2 * self._config.election_timeout_max_ms)

    def _announce_resignation(self) -> None:
        successors = self._connected & self.membership.voters.keys() if self.leads else set()
        for peer, message in _resignation_messages(
            {voter_id: self.peer(voter_id)[1] for voter_id in successors}
        ):
            self._send_message(peer, message)

    def compact(self) -> None:
        """Write a snapshot at the next tick."""
        self._node.forceLogCompaction()

    def close(self) -> None:
        """Sync and close the journal."""
        self._enter()
        self._node.destroy()

    # State.

    @property
    def membership(self) -> Membership:
        """The newest membership in the log, which is in effect even if it is not committed."""
        return self._memberships.latest

    @property
    def committed_membership(self) -> Membership:
        """The newest membership that this node knows to be committed."""
        return self._memberships.at(self.commit_index)

    @property
    def is_only_voter(self) -> bool:
        """True if this node alone is a majority."""
        return self.membership.voters.keys() == {self.node_id}

    @property
    def leads(self) -> bool:
        """True if this node is the leader, even if it has not applied all earlier entries yet."""
        return bool(self._node._isLeader())

    @property
    def leads_and_is_current(self) -> bool:
        """True once this leader has applied the first entry of its term, and thus all earlier
        entries."""
        first_own = self._node._SyncObj__noopIDx
        return self.leads and first_own is not None and self.applied_index >= first_own

    @property
    def leader_id(self) -> int | None:
        """The leader that this node follows, or this node if it leads."""
        leader = self._node._getLeader()
        return None if leader is None else int(leader.id)

    @property
    def term(self) -> int:
        """Current term."""
        return int(self._node.raftCurrentTerm)

    @property
    def commit_index(self) -> int:
        """Highest index known to be committed."""
        return int(self._node.raftCommitIndex)

    @property
    def applied_index(self) -> int:
        """Highest index that was applied."""
        return int(self._node.raftLastApplied)

    @property
    def non_voting_until(self) -> int:
        """The index up to which the log must be committed before this node votes, or 0 if it may
        vote now."""
        return self._non_voting.until

    @property
    def history_id(self) -> int | None:
        """The id of this node's established history, or None while the node is blank."""
        return self._history.established_id

    @property
    def awaited_voters(self) -> frozenset[int]:
        """The voters that must report an empty log before this node helps to begin a history."""
        is_waiting = self._knows_no_history() and self._history.is_empty
        return self._first_election.awaited if is_waiting else frozenset()

    @property
    def strangers(self) -> Mapping[int, int]:
        """The other history of each voter that has sent this node a message from one."""
        return self._history.strangers

    @property
    def unseen(self) -> frozenset[int]:
        """Other voters that have never sent this node a message since its folder was formatted."""
        return self._votes.unseen

    def peer(self, peer: int) -> tuple[bool, int]:
        """Whether a voter is connected, and the highest index known to be on its disk."""
        return peer in self._connected, self._members.match_index(peer) if self.leads else 0

    def is_silent(self, peer: int) -> bool:
        """True if this node leads, and a voter has not responded for several seconds."""
        return self.leads and self._clock.monotonic_ms() - self._last_contact_ms[peer] > _SILENT_MS

    def due_ms(self) -> int | None:
        """Milliseconds until the next tick is due; None if there is no work until an event."""
        self._enter()
        if self.awaits_admission:
            return None
        if self.leads:
            if self.is_only_voter and not self._connected:
                return None
            due_s = self._node._SyncObj__newAppendEntriesTime
        elif not (self.is_only_voter or self._connected):
            return None  # without connections the library does not start an election
        else:
            due_s = self._node._SyncObj__raftElectionDeadline
        # The library acts only after the deadline has passed, so add a millisecond.
        return max(0, int(due_s * 1000) + 1 - self._clock.monotonic_ms())

    # Called by the library.

    def fail(self, reason: str) -> NoReturn:
        """Stop the process."""
        self._failure = reason
        self._fail_stop(reason)

    def _fail_again(self) -> None:
        """Repeat a fail-stop that the library has swallowed. In tests, a fail-stop raises an
        exception instead of exiting, and the library catches every exception while it loads a
        snapshot."""
        if self._failure is not None:
            self._fail_stop(self._failure)

    def apply(self, index: int, command: bytes) -> list[bytes] | None:
        """Apply a committed entry."""
        self._history.note_committed(index)
        if command[:1] == bytes([KIND_NOTHING]):
            return None
        if command[:1] == bytes([KIND_MEMBERSHIP]):
            return []  # it took effect when it was appended
        if command[:1] != bytes([KIND_BATCH]):
            self.fail(f"entry {index} of the log has a command of unknown kind {command[:1]!r}")
        try:
            return self._apply(index, command[1:])
        except Exception as error:  # noqa: BLE001 - this node's state would diverge
            self.fail(f"applying entry {index} raised {error!r}")

    def dump(self, last: LogEntry, previous: LogEntry) -> RaftSnapshot:
        """A snapshot of the state, whose last two entries are these."""
        try:
            return RaftSnapshot(
                last, previous, self._dump(), self._memberships.logged_at(last.index)
            )
        except Exception as error:  # noqa: BLE001 - the state can no longer be trusted
            self.fail(f"dumping the state raised {error!r}")

    def restore(self, snapshot: RaftSnapshot) -> None:
        """Replace the state."""
        self._history.note_committed(snapshot.last.index)
        try:
            self._restore(snapshot.last.index, snapshot.state)
        except Exception as error:  # noqa: BLE001 - the library would continue without a state
            self.fail(f"restoring the snapshot up to {snapshot.last.index} raised {error!r}")

    def _complete_entry(self, entry: LogEntry) -> LogEntry:
        """Add the history's id to the empty entry with which the first leader begins its term."""
        if entry.index == FOUNDING_INDEX and self.leads:
            return entry._replace(command=self._history.founding_command(self.term))
        return entry

    def send_from_pysyncobj(self, peer: int, message: dict[str, Any]) -> bool:
        """Send a message of the library, unless it is of a kind that is not used here."""
        value = from_pysyncobj(message)
        if isinstance(value, AppendEntries | InstallSnapshot) and not self._replicates_to(peer):
            return False
        return value is not None and self._send_message(peer, value)

    def _replicates_to(self, peer: int) -> bool:
        if self._left_term == self.term:
            return False  # it would prevent the other voters from voting
        return (
            peer in self.membership.voters
            or self.leads_and_is_current
            or RaftRule.OWN_TERM_BEFORE_LEARNERS not in self._rules
        )

    def _send_message(self, peer: int, message: Message) -> bool:
        # Others may rely on the message, so everything in the log must be on this disk first.
        self._journal.sync()
        history = self._history.sent_with(message, self.term)
        membership = self.membership
        minimum = membership.minimum_indexes.get(peer, 0)
        envelope = RaftEnvelope(self.term, message, history, membership.index, minimum)
        return self._send(peer, envelope)

    def _deliver(self, node: VoterNode, message: Message) -> None:
        from_leader = (
            isinstance(message, AppendEntries | InstallSnapshot) and message.term >= self.term
        )
        began_ms = self._clock.monotonic_ms()
        term_before, led_before = self.term, self.leads
        self._node._SyncObj__transport._onMessageReceived(node, to_pysyncobj(message))
        self._fail_again()
        self._adjust_timeouts(term_before, led_before=led_before)
        if from_leader:
            self._leader_seen_ms = self._clock.monotonic_ms()
            # Loading a large snapshot may take as long as an election timeout. The leader's
            # messages wait to be read during that time, but the library counts it as silence.
            busy_ms = self._leader_seen_ms - began_ms
            self._delay_election(busy_ms + self._extension.note_message(self.term, began_ms))

    def _adjust_timeouts(self, term_before: int, *, led_before: bool) -> None:
        """Follow a step of the library, which may have changed the term or this node's role."""
        if self.term != term_before:
            self._backoff.note_new_term(self._clock.monotonic_ms())
            self._node.scale_timeouts(self._backoff.factor)
        if led_before and not self.leads:
            # The library's timer expired while this node led, so it would depose its successor.
            self._postpone_election(self._node.draw_election_timeout_ms())

    def _delay_election(self, delay_ms: int) -> None:
        self._node._SyncObj__raftElectionDeadline += delay_ms / 1000

    def _postpone_election(self, wait_ms: int) -> None:
        self._node._SyncObj__raftElectionDeadline = (self._clock.monotonic_ms() + wait_ms) / 1000

    def _follow_membership(self) -> None:
        """Give the library the newest membership in the log. This must follow every step that can
        change the log, before the library counts votes or acknowledgements again."""
        try:
            self._memberships.follow(self._journal.entries, self._snapshots.membership)
        except ValueError as error:
            self.fail(f"the log has an invalid membership: {error}")
        for added in self._members.follow(self.membership, self._journal.last_index, self._clock):
            self._last_contact_ms[added] = self._clock.monotonic_ms()

    def _hears_leader(self) -> bool:
        seen_ms, timeout_ms = self._leader_seen_ms, self._config.election_timeout_min_ms
        return seen_ms is not None and self._clock.monotonic_ms() - seen_ms < timeout_ms

    def _view(self, sender: int) -> NodeView:
        last = self._journal.entries[-1]
        return NodeView(
            term=self.term,
            is_leader=self.leads and self._left_term != self.term,
            leader_active=self._hears_leader(),
            last_applied=self.applied_index,
            next_index=self._members.next_index(sender),
            from_member=sender in self.membership.members,
            last_entry=RaftPosition(last.index, last.term),
        )

    def _enter(self) -> None:
        enter_environment(self._clock, self._random)


def _resignation_messages(match_indexes: Mapping[int, int]) -> list[tuple[int, LeaderLeaves]]:
    """Return the messages that a stopping leader sends to the connected voters, in their order.
    ``match_indexes`` maps each voter to the index up to which its log is known to match the
    leader's.

    The voter with the most entries starts an election immediately. The other voters are notified
    first, so that they can vote for it without delay. A lost message costs only an election
    timeout. Starting an election or voting early is always safe, so the receivers need not verify
    the leader's message.
    """
    if not match_indexes:
        return []
    successor = max(match_indexes, key=lambda voter: (match_indexes[voter], -voter))
    others = [
        (voter, LeaderLeaves(stand=False)) for voter in sorted(match_indexes) if voter != successor
    ]
    return [*others, (successor, LeaderLeaves(stand=True))]
