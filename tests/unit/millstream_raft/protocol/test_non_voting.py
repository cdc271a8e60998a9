"""How a leader notices that a voter lost entries."""

import pytest

from millstream_raft.protocol.non_voting import shows_loss
from millstream_raft.raft_messages import AppendReply, RaftEnvelope, TermNotice

TERM, MATCH = 4, 10


@pytest.mark.parametrize(
    ("envelope", "loss"),
    [
        (RaftEnvelope(TERM, AppendReply(next_index=10, success=False, reset=True)), True),
        (RaftEnvelope(TERM, AppendReply(next_index=2, success=False, reset=True)), True),
        # The log ends where the voter had reported, or later.
        (RaftEnvelope(TERM, AppendReply(next_index=11, success=False, reset=True)), False),
        # An answer to an older message, or to a snapshot.
        (RaftEnvelope(TERM, AppendReply(next_index=5, success=True, reset=False)), False),
        (RaftEnvelope(TERM, AppendReply(next_index=5, success=False, reset=False)), False),
        # Sent before this leader was elected.
        (RaftEnvelope(TERM - 1, AppendReply(next_index=2, success=False, reset=True)), False),
        (RaftEnvelope(TERM, TermNotice()), False),
    ],
)
def test_only_a_refusal_below_what_was_acknowledged_in_this_term_shows_a_loss(envelope, loss):
    assert shows_loss(envelope, TERM, MATCH) is loss
