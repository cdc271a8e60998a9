"""Explains every acknowledged record that no reader received.

The history of a retired page-cache topic ends at the power loss that retired it. Its readers were
usually a little behind at that moment, so the topic is read once more at the end of the campaign.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable

from tests.checker.history import History, Key, Outcome, Send
from tools.campaigns.faults.world import LEADER_ONLY

# A record acknowledged with acks=1 is safe only after it is replicated. Its loss is excused if a
# failure was in progress within this many seconds.
_ALONE_S = 20.0

READ_LATER = "read after the power loss"
POWER_LOSS = "page cache lost in a power loss"
LEADER_FAILURE = "acks=1 near a failure"
TOPIC_DELETED = "topic deleted before it was read"
UNEXPLAINED = "unexplained"


class Excuses:
    """Decides whether the guarantee of an acknowledged send allows it to be lost."""

    def __init__(
        self,
        kept: Collection[str],
        retired: Collection[str],
        failures: Iterable[tuple[float, float]],
    ) -> None:
        """``kept`` has the topics that still exist, or were read before their deletion."""
        self._kept = kept
        self.retired = retired
        self._begins, self._ends = _merged(failures)

    def __call__(self, send: Send) -> bool:
        """Return True if the send may be lost."""
        return self.reason(send) != UNEXPLAINED

    def reason(self, send: Send) -> str:
        """Return why the send may be lost, or ``UNEXPLAINED``."""
        topic = _topic(send)
        if topic == LEADER_ONLY:
            return LEADER_FAILURE if self._is_near_failure(send.completed_at) else UNEXPLAINED
        if send.transactional and topic in self.retired:
            return POWER_LOSS  # The rest of its transaction must survive.
        return UNEXPLAINED if topic in self._kept else TOPIC_DELETED

    def _is_near_failure(self, at_s: float) -> bool:
        index = bisect_left(self._ends, at_s - _ALONE_S)
        return index < len(self._ends) and self._begins[index] <= at_s + _ALONE_S


def explain_unread(history: History, later: History, excuses: Excuses) -> Counter[str]:
    """Count the unread records by their explanation. ``later`` has the final reads of the retired
    topics. A power loss explains only a missing suffix of a log, and never a gap."""
    read = _records_read(history)
    read_later = _records_read(later)
    acknowledged = [send for send in history.sends if send.outcome is Outcome.OK]
    last_survivors: dict[Key, int] = {}
    for send in acknowledged:
        if (send.key, send.value) in read_later:
            last_survivors[send.key] = max(send.offset or 0, last_survivors.get(send.key, 0))

    def explanation(send: Send) -> str:
        if (send.key, send.value) in read_later:
            return READ_LATER
        is_in_suffix = send.offset is None or send.offset > last_survivors.get(send.key, -1)
        if _topic(send) in excuses.retired and is_in_suffix:
            return POWER_LOSS
        return excuses.reason(send)

    return Counter(explanation(send) for send in acknowledged if (send.key, send.value) not in read)


def _topic(send: Send) -> str:
    assert isinstance(send.key, tuple)
    return str(send.key[0])


def _records_read(history: History) -> set[tuple[Key, object]]:
    return {
        (key, value)
        for poll in history.all_polls()
        for key, reads in poll.reads.items()
        for _, value in reads
    }


def _merged(spans: Iterable[tuple[float, float]]) -> tuple[list[float], list[float]]:
    begins: list[float] = []
    ends: list[float] = []
    for begin, end in sorted(spans):
        if ends and begin <= ends[-1]:
            ends[-1] = max(ends[-1], end)
        else:
            begins.append(begin)
            ends.append(end)
    return begins, ends
