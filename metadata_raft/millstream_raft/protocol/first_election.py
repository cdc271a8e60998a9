"""Permits a first election only once every voter has reported that its log is empty (invariant 69,
histories).

Voters whose disks are not mounted look like a first installation. If a majority of them could begin
a history, it would acknowledge writes that vanish when the disks return. A missing voter may have
the data, so the others wait for it without a time limit.

A voter reports on each new connection. The rule holds for the candidate and for each voter that
grants its vote, and reports are never stored. Every majority includes a voter that acknowledged the
first entry of the existing history. If that voter is empty now, it has restarted since, so it has
no report from before that entry.

The rule ends for a voter that has the first entry of a history, and for the elections that continue
that history. A crash after the first election therefore needs only a majority, like any other.
"""

from collections.abc import Iterable

from millstream_raft.protocol.own_history import proposes_history
from millstream_raft.raft_messages import RaftEnvelope


class FirstElection:
    """The reports that one voter has received since its start."""

    def __init__(self, other_voter_ids: Iterable[int]) -> None:
        #: The voters that have not reported an empty log.
        self.awaited = frozenset(other_voter_ids)

    def note_message(self, sender: int, envelope: RaftEnvelope) -> None:
        """Count a message as a report if it shows that the sender's log is empty."""
        if sender in self.awaited and _shows_empty_log(envelope):
            self.awaited -= {sender}


def _shows_empty_log(envelope: RaftEnvelope) -> bool:
    """A blank voter with the first entry of a history is not empty. The others may have committed
    that entry without its knowledge."""
    history = envelope.history
    if history is None or history.is_established:
        return False
    return history.history_id is None or proposes_history(envelope.message)
