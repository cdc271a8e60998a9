"""Configuration of the group coordinator."""

from msgspec import Struct, field

from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.transactions.config import TransactionConfig


class CoordinatorConfig(Struct, frozen=True):
    """Limits and intervals of the group coordinator. Times are in milliseconds."""

    # The time without a heartbeat after which a member is fenced, unless the member requests
    # another timeout. This is Kafka's default: long enough for a garbage collection, and short
    # enough to notice a dead consumer.
    session_timeout_ms: int = 45_000
    # Limits for the session timeout that a member asks for. Below the minimum a lost packet would
    # fence it; above the maximum a dead member would keep its partitions for hours.
    session_timeout_ms_min: int = 500
    session_timeout_ms_max: int = 1_800_000
    # The heartbeat interval sent to members, capped at a third of their session timeout.
    heartbeat_interval_ms: int = 3_000
    # How long a member may take to release a partition, unless it asks for another time. This is
    # the longest time that the application may take between two polls.
    rebalance_timeout_ms: int = 300_000
    # How long a group without committed offsets is given to commit, beyond the poll interval of its
    # members. Until then it keeps its provisional offsets, and the history of a slow member.
    first_commit_grace_ms: int = 600_000
    # Changes of a group within this time share a group epoch, so that a group whose members start
    # at the same time is assigned once (invariant 40, bounded resources).
    rebalance_delay_ms: int = 50
    # The first generation of a classic group begins when no member has joined for this long. A
    # member that joins later has to wait for the next heartbeat of all other members.
    classic_gathering_ms: int = 100
    # The heartbeat interval for polling members (Kafka's KIP-848 clients) in a small stable group.
    polling_interval_ms: int = 500
    # If the timer of a session fires this late, this process was stalled, and heartbeats may be
    # waiting to be read. The member then gets more time.
    stall_ms: int = 500
    # How long unused offsets are kept at least, minutes.
    offsets_retention_minutes: int = 10_080
    # True if an operator has chosen that time. Offsets then expire even if their records exist.
    is_offsets_retention_explicit: bool = False
    # How long a group without members and offsets is kept at least.
    empty_group_retention_ms: int = 0
    # How often expired offsets are searched for. A search visits every committed offset.
    expiry_interval_ms: int = 600_000
    # The number of idle groups in a shard whose lag is still sampled. The others are dormant.
    idle_groups_measured_max: int = 50

    # These limits bound the memory that a client can use in the coordinator (invariant 40, bounded
    # resources).
    groups_per_shard_max: int = 10_000
    members_per_group_max: int = 10_000
    # This applies separately to committed offsets and to pending offsets.
    offsets_per_group_max: int = 100_000
    # This is more than fits into the single batch in which Kafka stores a commit.
    offsets_per_commit_max: int = 25_000
    # Kafka counts characters too, although its setting is called offset.metadata.max.bytes.
    offset_metadata_characters_max: int = 4_096
    ranges_per_offset_max: int = 1_000
    # The longest string of Kafka's protocol.
    id_bytes_max: int = 32_767
    # The record of each member and offset repeats the group id. This limits their number for a
    # group with a very long id.
    repeated_id_bytes_max: int = 64 * 1024 * 1024
    # The largest record that the log accepts. A member's subscription must fit into one record, and
    # so must the assignment of a classic member.
    record_bytes_max: int = 1024 * 1024
    protocols_per_member_max: int = 1_000
    # The total size of the protocols and assignments of classic members.
    classic_bytes_per_group_max: int = 16 * 1024 * 1024
    classic_bytes_per_shard_max: int = 64 * 1024 * 1024
    # The maximum number of member ids that were issued but not yet used to join. At the limit, the
    # oldest id is evicted.
    pending_members_per_shard_max: int = 10_000
    streams_max: int = 20_000
    # Per stream, the maximum number of requests without a response, and of unsent messages.
    stream_unanswered_max: int = 100
    stream_unsent_max: int = 1_000

    # How often the end offsets of the groups' partitions are fetched to measure lag. 0 disables
    # this.
    lag_interval_ms: int = 10_000
    # How long a consumer may leave the same record uncommitted. This is the default of
    # max.poll.interval.ms, the longest time that a program may take for its records.
    stuck_timeout_ms: int = 300_000
    # How long a commit may wait for the end offset against which it is checked.
    end_offset_timeout_ms: int = 1_000
    # How long a request for committed offsets waits for the outcome of pending offsets. The outcome
    # normally takes milliseconds, and a Kafka client's heartbeats wait behind the request.
    pending_offsets_wait_ms: int = 500

    shards: ShardConfig = field(default_factory=ShardConfig)
    transactions: TransactionConfig = field(default_factory=TransactionConfig)

    def entries_max(self, usual: int, group_id: str) -> int:
        """Return this group's limit on members or offsets, which is below ``usual`` only if the
        group id is very long."""
        return min(usual, self.repeated_id_bytes_max // max(1, len(group_id.encode())))

    def validate(self) -> None:
        """Raise a ValueError that names the invalid field."""
        may_be_zero = (
            "lag_interval_ms",
            "rebalance_delay_ms",
            "empty_group_retention_ms",
            "idle_groups_measured_max",
        )
        no_numbers = ("is_offsets_retention_explicit", "shards", "transactions")
        for name in self.__struct_fields__:
            lowest = 0 if name in may_be_zero else 1
            if name not in no_numbers and getattr(self, name) < lowest:
                raise ValueError(f"{name} is {getattr(self, name)}, but must be at least {lowest}")
        if not (
            self.session_timeout_ms_min <= self.session_timeout_ms <= self.session_timeout_ms_max
        ):
            raise ValueError(
                f"session_timeout_ms {self.session_timeout_ms} is not between "
                f"{self.session_timeout_ms_min} and {self.session_timeout_ms_max}"
            )
        self.shards.validate()
        self.transactions.validate()
