"""The rules that this package adds to PySyncObj to make it safe. Each has a name, so that a fuzzer
can switch it off and show that it is needed (``make campaign NAME=raft-fuzz DROP=all``).

Three more problems seem possible, but cannot happen with these rules:

- *A vote is counted twice.* PySyncObj counts messages, not voters. But a candidate asks each voter
  once per term (every candidacy begins a new term, which is stored first), a voter responds to a
  request at most once, and the transport delivers a message at most once.
- *A follower acknowledges entries that the leader does not have.* With a snapshot up to index s,
  PySyncObj also acknowledges the entries after s that the follower kept. These entries always came
  from the leader. If entry s is of the current term, only this leader can have sent it and all
  later entries, because terms never decrease along a log. If it is older, the leader's next index
  for this follower had fallen below s. That index falls only to the point where the follower's log,
  in this term, ended or diverged from the leader's. This leader has therefore sent s and all later
  entries since then.
- *A follower keeps rejecting entries that its snapshot already covers.* PySyncObj treats them as
  entries that leave a gap. The rejection names the end of the follower's log. If the leader's log
  is longer, the leader continues from there, which is after the snapshot. If not, the leader
  continues at the end of its own log. That is not before the end of the snapshot either, because
  all entries in the snapshot are committed, so the leader has them.
"""

from enum import Enum, auto


class RaftRule(Enum):
    """The rules that PySyncObj 0.3.17 lacks, and those for membership changes. S1 to S11 name
    sequences of events in which it fails without them."""

    #: An acknowledgement counts only in the term in which it was given (S3: an old acknowledgement
    #: let a minority count as a majority).
    ACK_OF_THIS_TERM = auto()
    #: A leader that gets a reply from a newer term steps down (PySyncObj's replies have no term).
    LEARN_NEWER_TERM = auto()
    #: A message from an older term receives a term notice. Otherwise its sender would not learn of
    #: the newer term.
    STALE_TERM_NOTICE = auto()
    #: A message only commits the part of the log that it has shown to match the leader's (S2).
    COMMIT_ONLY_VERIFIED = auto()
    #: A rejection can only decrease the leader's next index for a follower (S11: with two
    #: rejections in flight, the index moved back and forth forever).
    BACK_OFF_ONLY_DOWN = auto()
    #: A snapshot that is not newer than the state is ignored, because it would revert the state.
    IGNORE_OLD_SNAPSHOT = auto()
    #: A voter grants no vote while it receives messages from a leader. Otherwise a node that can
    #: send but not receive would depose one leader after another (Raft thesis §4.2.3).
    STAY_WITH_LEADER = auto()
    #: Only a real conflict truncates the log (S1: a batch that was sent twice removed committed
    #: entries).
    TRUNCATE_ONLY_ON_CONFLICT = auto()
    #: Entries after a snapshot stay if the log matches the snapshot (S6: a crash between snapshot
    #: and trimming removed acknowledged entries).
    KEEP_TAIL_BEHIND_SNAPSHOT = auto()
    #: A leader changes the membership only after the previous change is committed. Memberships that
    #: differ by two voters can have disjoint majorities (Raft thesis §4.1).
    ONE_CHANGE_AT_A_TIME = auto()
    #: A leader changes the membership only after it has committed an entry of its own term.
    #: Otherwise its change and an uncommitted change of an earlier leader can differ by two voters
    #: (Ongaro, "bug in single-server membership changes", raft-dev, 2015).
    OWN_TERM_BEFORE_CHANGE = auto()
    #: A leader replicates to learners only after it has committed an entry of its own term.
    #: Otherwise a learner can have the newest log without being able to stand for election, and
    #: deny its vote to a candidate whose log has an uncommitted promotion of that learner.
    OWN_TERM_BEFORE_LEARNERS = auto()
    #: A voter takes part only in its own history of the log. Otherwise a voter that lost its disk
    #: can elect an outdated voter (``own_history``).
    OWN_HISTORY_ONLY = auto()
    #: Empty voters begin a history only after all voters have reported being empty. Otherwise a
    #: majority with unmounted disks begins a second history (``first_election``).
    BEGIN_ONLY_IF_ALL_EMPTY = auto()


ALL_RULES = frozenset(RaftRule)
