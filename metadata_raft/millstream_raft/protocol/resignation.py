"""The messages that a stopping leader sends, so that the other voters need not wait for an election
timeout.

The voter with the most entries starts an election immediately. The other voters are notified first,
so that they can vote for it without delay. A lost message costs only an election timeout. Starting
an election or voting early is always safe, so the receivers need not verify the leader's message.
"""

from collections.abc import Mapping

from millstream_raft.raft_messages import LeaderLeaves


def resignation_messages(match_indexes: Mapping[int, int]) -> list[tuple[int, LeaderLeaves]]:
    """Return the messages for the connected voters, in the order in which to send them.
    ``match_indexes`` maps each voter to the index up to which its log is known to match the
    leader's."""
    if not match_indexes:
        return []
    successor = max(match_indexes, key=lambda voter: (match_indexes[voter], -voter))
    others = [
        (voter, LeaderLeaves(stand=False)) for voter in sorted(match_indexes) if voter != successor
    ]
    return [*others, (successor, LeaderLeaves(stand=True))]
