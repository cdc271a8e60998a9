"""Checks and corrects messages from other voters before PySyncObj gets them, to work around its
known bugs.

Each rule is a small pure function that returns what to do with an arriving message. ``RaftRule``
names it and gives its reason, and each can be switched off alone. The order of ``_INCOMING``
matters: the rules about terms come early, because all later ones assume a message of the receiver's
own term. In this file, "the core" is PySyncObj.
"""

from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace

from millstream_raft.raft_messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    RaftEnvelope,
    RaftPosition,
    RequestVote,
    TermNotice,
)
from millstream_raft.rules import ALL_RULES, RaftRule


class NodeView(Struct, frozen=True):
    """What the rules need to know about the node that received a message."""

    term: int
    is_leader: bool
    #: True if a message from a leader arrived within the minimum election timeout.
    leader_active: bool
    last_applied: int
    #: Index of the next entry that this node would send to the sender, if it leads.
    next_index: int
    #: False if the sender is neither a voter nor a learner in this node's newest membership.
    from_member: bool = True
    last_entry: RaftPosition = RaftPosition(1, 0)


class Arrival(Struct, frozen=True):
    """An arriving message, with the changes that the rules have made so far."""

    sender: int
    sender_term: int
    #: The message for the core, or None if the core receives nothing.
    message: Message | None
    #: Replies to send after the core has processed the message.
    replies: tuple[Message, ...] = ()
    #: If True, later rules do not apply.
    settled: bool = False

    def dropped(self, *replies: Message) -> "Arrival":
        """This arrival with the message dropped, so that the core does not get it."""
        return replace(self, message=None, replies=self.replies + replies, settled=True)


ArrivalRule = Callable[[Arrival, NodeView], Arrival]


def ignore_former_members(arrival: Arrival, view: NodeView) -> Arrival:
    """Keep a node that has missed its own removal from raising the term. A sender that is not a
    member may also be newer than this node's log, so it may still lead, or win this node's vote.
    This rule cannot be switched off."""
    if view.from_member:
        return arrival
    match arrival.message:
        case RequestVote(_, index, term):
            is_useful = (term, index) >= (view.last_entry.term, view.last_entry.index)
        case AppendReply():  # from a removed node that the leader informs of its removal
            is_useful = view.next_index > 0 and arrival.sender_term == view.term
        case _:
            is_useful = not isinstance(arrival.message, TermNotice)
    return arrival if is_useful else arrival.dropped()


def learn_newer_term(arrival: Arrival, view: NodeView) -> Arrival:
    """Pass a newer term to the core as a vote request, with a log position that can never win the
    vote. The core learns newer terms only from requests."""
    if isinstance(arrival.message, AppendReply | TermNotice) and arrival.sender_term > view.term:
        teach = RequestVote(arrival.sender_term, last_log_index=0, last_log_term=-1)
        return replace(arrival, message=teach, settled=True)
    return arrival


def drop_spent_notice(arrival: Arrival, view: NodeView) -> Arrival:
    """Drop a term notice, which carries nothing but its term and is unknown to the core. This rule
    cannot be switched off."""
    return arrival.dropped() if isinstance(arrival.message, TermNotice) else arrival


def ack_of_this_term(arrival: Arrival, view: NodeView) -> Arrival:
    """Drop an acknowledgement from an older term, because the entries that it refers to may have
    been replaced since (S3)."""
    if isinstance(arrival.message, AppendReply) and arrival.sender_term != view.term:
        return arrival.dropped()
    return arrival


def stale_term_notice(arrival: Arrival, view: NodeView) -> Arrival:
    """Respond to a request from an older term with a term notice. The core ignores such requests,
    so their sender would consider itself the leader until its followers had been silent for
    ``leader_fallback_ms``."""
    message = arrival.message
    if (
        isinstance(message, RequestVote | AppendEntries | InstallSnapshot)
        and message.term < view.term
    ):
        return arrival.dropped(TermNotice())
    return arrival


def stay_with_leader(arrival: Arrival, view: NodeView) -> Arrival:
    """Ignore vote requests while this node is the leader or receives messages from one. A node that
    is cut off from the leader asks for votes in ever higher terms (Raft thesis §4.2.3)."""
    if isinstance(arrival.message, RequestVote) and (view.is_leader or view.leader_active):
        return arrival.dropped()
    return arrival


def back_off_only_down(arrival: Arrival, view: NodeView) -> Arrival:
    """Prevent a rejection from increasing the leader's next index for a follower. If two rejections
    are in flight, the older one would do so (S11). The core still receives the message, because it
    shows that the follower is alive."""
    message = arrival.message
    if isinstance(message, AppendReply) and message.reset and message.next_index > view.next_index:
        return replace(arrival, message=replace(message, reset=False))
    return arrival


def commit_only_verified(arrival: Arrival, view: NodeView) -> Arrival:
    """Limit the commit index of a message to the entries that the message verifies (S2).

    The core would commit up to the end of its own log. But a message shows only that the log
    matches the leader's up to the last entry in that message, and a snapshot part shows nothing.
    """
    message = arrival.message
    if isinstance(message, InstallSnapshot):
        return replace(arrival, message=replace(message, commit_index=0))
    if isinstance(message, AppendEntries):
        verified = 0 if message.previous is None else message.previous.index + len(message.entries)
        if message.commit_index > verified:
            return replace(arrival, message=replace(message, commit_index=verified))
    return arrival


def ignore_old_snapshot(arrival: Arrival, view: NodeView) -> Arrival:
    """Ignore a snapshot that is not newer than this node's state, because it would revert the
    state. Instead the node acknowledges all entries that it has applied, which is safe because they
    are committed."""
    message = arrival.message
    if (
        isinstance(message, InstallSnapshot)
        and message.part is not None
        and message.part.last.index <= view.last_applied
    ):
        claim = AppendReply(view.last_applied + 1, success=True, reset=False)
        return replace(
            arrival,
            message=replace(message, part=None),
            replies=(*arrival.replies, claim),
        )
    return arrival


_INCOMING: tuple[tuple[RaftRule | None, ArrivalRule], ...] = (
    (None, ignore_former_members),
    (RaftRule.LEARN_NEWER_TERM, learn_newer_term),
    (None, drop_spent_notice),
    (RaftRule.ACK_OF_THIS_TERM, ack_of_this_term),
    (RaftRule.STALE_TERM_NOTICE, stale_term_notice),
    (RaftRule.STAY_WITH_LEADER, stay_with_leader),
    (RaftRule.BACK_OFF_ONLY_DOWN, back_off_only_down),
    (RaftRule.COMMIT_ONLY_VERIFIED, commit_only_verified),
    (RaftRule.IGNORE_OLD_SNAPSHOT, ignore_old_snapshot),
)


class MessageFilter:
    """Applies the rules to arriving messages. Has no state: the rules use only the ``NodeView``."""

    def __init__(self, rules: frozenset[RaftRule] = ALL_RULES) -> None:
        self._incoming = tuple(
            function for rule, function in _INCOMING if rule is None or rule in rules
        )

    def arrive(self, sender: int, envelope: RaftEnvelope, view: NodeView) -> Arrival:
        """Apply the rules to a message."""
        arrival = Arrival(sender, envelope.sender_term, envelope.message)
        for rule in self._incoming:
            if arrival.settled:
                break
            arrival = rule(arrival, view)
        return arrival
