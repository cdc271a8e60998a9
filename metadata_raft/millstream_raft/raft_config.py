"""Timeouts and limits of the metadata quorum."""

from msgspec import Struct

from millstream_raft.consensus import ENTRY_BYTES_MAX


class RaftConfig(Struct, frozen=True):
    """Timeouts and limits of a voter. Times are in milliseconds, sizes in bytes. They must be the
    same on every voter."""

    #: Interval of the leader's heartbeats. Each heartbeat costs a message and a response per voter,
    #: so this determines the cost of an idle quorum. It must be below a third of the minimum
    #: election timeout, or one late message starts an election.
    heartbeat_interval_ms: int = 80
    #: A voter starts an election if it receives no message from a leader for a random time between
    #: these two values. They are long enough for a busy process that holds the GIL, and short
    #: enough for a failover in less than a second.
    election_timeout_min_ms: int = 300
    election_timeout_max_ms: int = 600
    #: A leader steps down if it receives no responses from a majority for this long, so that
    #: callers do not wait for an isolated leader.
    leader_fallback_ms: int = 1_000
    #: While terms follow each other quickly, the three timeouts above grow by a common factor,
    #: until the minimum election timeout reaches this value.
    election_backoff_max_ms: int = 5_000
    #: The node writes a snapshot and trims the journal after this many entries or bytes. This
    #: limits the startup time and the memory usage, since the whole journal is kept in memory.
    snapshot_entries: int = 5_000
    snapshot_journal_bytes: int = 64 << 20
    #: Largest snapshot accepted from a leader. Limits the memory of sender and receiver.
    snapshot_bytes_max: int = 512 << 20
    #: Size of the parts in which a snapshot is sent.
    snapshot_part_bytes: int = 256 << 10
    #: Entries are added to a message for a follower until it exceeds this size. This size plus one
    #: more entry must therefore be below gRPC's default limit of 4 MiB. A single entry must be
    #: below this size, or PySyncObj would send it as a pickle.
    append_bytes_max: int = 3 << 19
    #: The maximum total size and number of the proposals in one log entry.
    batch_bytes_max: int = ENTRY_BYTES_MAX
    batch_entries_max: int = 1_000
    #: Limits on waiting proposals. Beyond them, ``propose`` fails immediately (invariant 40,
    #: bounded resources).
    waiting_entries_max: int = 10_000
    waiting_bytes_max: int = 64 << 20
    #: Limits on the messages that wait to be sent to one voter. Further messages are dropped, and
    #: Raft sends them again. Snapshot parts are limited by ``snapshot_bytes_max`` instead.
    queue_messages_max: int = 10_000
    queue_bytes_max: int = 32 << 20
    #: Pause before a connection to a voter is opened again.
    reconnect_pause_ms: int = 100

    def validate(self) -> None:
        """Raise ValueError if the values do not fit together."""
        for name in self.__struct_fields__:
            if getattr(self, name) <= 0:
                raise ValueError(f"{name} must be positive")
        if self.heartbeat_interval_ms * 3 >= self.election_timeout_min_ms:
            raise ValueError("heartbeat_interval_ms must be below election_timeout_min_ms / 3")
        if self.election_timeout_min_ms >= self.election_timeout_max_ms:
            raise ValueError("election_timeout_max_ms must be above election_timeout_min_ms")
        if self.leader_fallback_ms <= self.heartbeat_interval_ms:
            raise ValueError("leader_fallback_ms must be above heartbeat_interval_ms")
        if self.batch_bytes_max < ENTRY_BYTES_MAX:
            raise ValueError(f"batch_bytes_max must be at least {ENTRY_BYTES_MAX}")
        if self.append_bytes_max < self.batch_bytes_max * 5 // 4:
            raise ValueError("append_bytes_max must be at least 1.25 times batch_bytes_max")
        if self.append_bytes_max + self.batch_bytes_max * 5 // 4 > 4_000_000:
            raise ValueError("append_bytes_max and batch_bytes_max together exceed gRPC's limit")
        if self.snapshot_entries < 2:
            raise ValueError("snapshot_entries must be at least 2")
