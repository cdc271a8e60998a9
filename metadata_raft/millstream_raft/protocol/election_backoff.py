"""Lengthens a voter's timeouts while terms follow each other quickly. This module does no I/O.

On a starved machine, a voter may not run for longer than the election timeout. Every leader is then
deposed, and the elections add to the load. Each voter doubles its timeouts with every further term
that it sees, and shortens them again when a leader's messages show that they are not needed.

Two other causes of new terms must not delay a failover. A crash closes connections, which load does
not, so the voter then calls ``reset``. Without a quorum, messages are missing rather than late, so
a term counts only if the voter has received messages from a leader or a majority in it.

A deposed leader waits for a whole timeout before it stands again. There is no pre-vote, so a
candidate's higher term deposes a leader that is still running. For that reason, a voter ignores
vote requests only for the configured timeout after a heartbeat: a longer time would just delay the
successor.
"""

from millstream_raft.raft_config import RaftConfig

# An ordinary failover takes one new term, or two after a split vote.
_ORDINARY_TERMS = 2
# The leader's messages are observed for this long, and for at least this many minimum election
# timeouts, before the timeouts are shortened.
_OBSERVATION_MS = 5_000
_OBSERVATION_TIMEOUTS = 4
# The minimum election timeout stays at least this multiple of the longest observed interval.
_INTERVALS_PER_TIMEOUT = 3
# After this long without a quorum, earlier terms say nothing about the load.
_FORGET_MS = 30_000


class ElectionBackoff:
    """The factor by which a voter multiplies its election timeouts and ``leader_fallback_ms``."""

    def __init__(self, config: RaftConfig) -> None:
        self._timeout_ms = config.election_timeout_min_ms
        self._factor_max = max(1.0, config.election_backoff_max_ms / self._timeout_ms)
        self.factor = 1.0
        # The number of new terms since the configured timeouts last proved to be sufficient.
        self._term_count = 0
        self._quorum_seen_ms: int | None = None
        # What this voter has seen in the current term.
        self._has_quorum = False
        self._senders: set[int] = set()
        self._replicated_ms: dict[int, int] = {}
        self._observed_since_ms: int | None = None
        self._longest_interval_ms = 0

    def note_message(self, sender: int, voter_count: int, now_ms: int) -> None:
        """Record any message from another voter."""
        self._senders.add(sender)
        if 2 * (len(self._senders) + 1) > voter_count:
            self._note_quorum(now_ms)

    def note_replication(self, sender: int, now_ms: int) -> None:
        """Record a message from the leader of the current term, or a voter's response to it."""
        self._note_quorum(now_ms)
        interval_ms = now_ms - self._replicated_ms.get(sender, now_ms)
        self._replicated_ms[sender] = now_ms
        self._longest_interval_ms = max(self._longest_interval_ms, interval_ms)
        if self._observed_since_ms is None:
            self._observed_since_ms = now_ms
        required_ms = max(_OBSERVATION_MS, _OBSERVATION_TIMEOUTS * self.factor * self._timeout_ms)
        if now_ms - self._observed_since_ms >= required_ms:
            self._shorten()
            self._observed_since_ms = now_ms
            self._longest_interval_ms = 0

    def note_new_term(self, now_ms: int) -> None:
        """Record that this voter's term has increased, by any amount."""
        if self._has_quorum:
            self._term_count += 1
            if self._term_count > _ORDINARY_TERMS:
                self.factor = min(2 * self.factor, self._factor_max)
        elif self._quorum_seen_ms is None or now_ms - self._quorum_seen_ms > _FORGET_MS:
            self.reset()
        self._has_quorum = False
        self._senders.clear()
        self._replicated_ms.clear()
        self._observed_since_ms = None
        self._longest_interval_ms = 0

    def reset(self) -> None:
        """Return to the configured timeouts."""
        self.factor = 1.0
        self._term_count = 0

    def _note_quorum(self, now_ms: int) -> None:
        self._has_quorum = True
        self._quorum_seen_ms = now_ms

    def _shorten(self) -> None:
        needed_factor = _INTERVALS_PER_TIMEOUT * self._longest_interval_ms / self._timeout_ms
        if needed_factor <= 1:
            self.reset()
        else:
            self.factor = min(self.factor, needed_factor)
