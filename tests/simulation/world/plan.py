"""The plan of a schedule. It is drawn from the seed in advance, so that it can be shrunk.

This is swarm testing: each seed draws its own subset of the fault classes and its own weights,
since faults of all kinds at once hide one another.
"""

from dataclasses import dataclass, replace
from random import Random

# For each fault class: the probability that a seed uses it, and its longest duration in seconds.
CLASSES: dict[str, tuple[float, float]] = {
    "kill": (0.6, 4.0),
    "power": (0.5, 6.0),
    "power_all": (0.25, 6.0),
    "kill_all": (0.2, 6.0),
    "crash_point": (0.5, 3.0),
    "restart_twice": (0.3, 3.0),
    "terminate": (0.3, 4.0),
    "drain": (0.3, 3.0),
    "kill_metadata": (0.4, 4.0),
    "pause": (0.4, 6.0),
    "pause_metadata": (0.2, 6.0),
    "cut": (0.4, 6.0),
    "cut_one_way": (0.3, 6.0),
    "isolate": (0.4, 6.0),
    "reset": (0.4, 0.0),
    "delay": (0.3, 5.0),
    "slow_disk": (0.3, 3.0),
    "sync_error": (0.25, 3.0),
    "write_error": (0.2, 1.0),
    "disk_full": (0.2, 3.0),
    "rename_error": (0.25, 3.0),
    "wall_jump": (0.4, 0.0),
    "step_down": (0.4, 0.0),
    "topic_churn": (0.3, 1.0),
    "elect_preferred": (0.3, 0.0),
    "move_leader": (0.3, 0.0),
    "reassign": (0.4, 3.0),
    "delete_records": (0.4, 0.0),
    "wipe": (0.3, 2.0),
    "corrupt": (0.4, 1.0),
}
# The probability that a schedule has a slow disk, and how long its syncs take.
_SLOW_BROKER = 0.3
SLOW_SYNC_S = (0.05, 0.3)
_WEEK_MS = 7 * 24 * 3_600_000


@dataclass(frozen=True, slots=True)
class Fault:
    """One planned fault. Its target is selected by index when the fault is injected."""

    at: float
    kind: str
    # The indexes of its targets, modulo the number of candidates.
    first: int = 0
    second: int = 0
    # The severity, from 0 to 1.
    amount: float = 0.0
    lasts_s: float = 0.0
    # For a fault during an upload: a part of the key that triggers it. For a fault during the copy
    # of a sealed segment: the kind of copy, and once that has begun, the segment's id.
    stage: str = ""

    def __str__(self) -> str:
        return (
            f"{self.at:7.3f} s  {self.kind} ({self.first}, {self.second}, {self.amount:.2f}) "
            f"for {self.lasts_s:.2f} s{self.stage and f' at {self.stage}'}"
        )


@dataclass(frozen=True, slots=True)
class TopicPlan:
    """A topic of the schedule."""

    name: str
    partitions: int
    replication_factor: int
    configs: tuple[tuple[str, str], ...]
    # True if the topic returns to a brief default retention during the schedule.
    expires_by_default: bool = False

    @property
    def min_in_sync(self) -> int:
        """min.insync.replicas."""
        return 2 if self.replication_factor >= 3 else 1

    @property
    def fsync(self) -> bool:
        """True if records are synced before they are acknowledged."""
        return dict(self.configs).get("flush.mode", "fsync") == "fsync"

    @property
    def compacted(self) -> bool:
        """True if its logs are compacted."""
        return dict(self.configs).get("cleanup.policy") == "compact"

    @property
    def retained(self) -> bool:
        """True if retention deletes its oldest segments during the schedule."""
        names = {"retention.bytes", "retention.queues"}
        return self.expires_by_default or not names.isdisjoint(dict(self.configs))

    def with_configs(self, configs: dict[str, str]) -> "TopicPlan":
        """The same topic with these settings added or replaced."""
        return replace(self, configs=tuple({**dict(self.configs), **configs}.items()))


@dataclass(frozen=True, slots=True)
class WriterPlan:
    """A writer of the schedule."""

    topic: int
    acks: str
    idempotent: bool
    pause_s: float
    # The largest value in bytes. Large values make segments roll.
    bytes_max: int
    # With 0, the maximum number of batches is in flight.
    linger_in_flight_ms: int = 0
    # True if it uses Kafka's protocol. Such a writer may use up to ``keys`` distinct keys.
    kafka: bool = False
    keys: int = 0


@dataclass(frozen=True, slots=True)
class MemberPlan:
    """A member of the group of the schedule."""

    session_timeout_ms: int
    # Longest time between two polls.
    max_poll_interval_ms: int
    # The longest time to process the records of one poll, in seconds.
    work_s: float
    auto_commit: bool
    is_static: bool
    by_pattern: bool
    # "grpc" for the SDK's consumer, or the ``group.protocol`` of a Kafka consumer.
    protocol: str = "grpc"


@dataclass(frozen=True, slots=True)
class ConsumerPlan:
    """The settings of a consumer that random programs use."""

    # True if it has a group of its own, and usually assigns partitions to itself.
    is_alone: bool
    auto_commit: bool
    auto_commit_interval_ms: int = 300
    session_timeout_ms: int = 3_000
    max_poll_interval_ms: int = 10_000
    max_poll_records: int = 500
    is_static: bool = False
    # The share of its steps that are calls of ``process``.
    process_share: float = 0.0
    # True for auto.offset.reset=latest, and False for the default. The whole group has the same.
    uses_latest: bool = False


@dataclass(frozen=True, slots=True)
class ProgramPlan:
    """A program with a transactional id."""

    transactional_id: str
    timeout_ms: int
    # How long it retries a request.
    patience_ms: int
    # The mean pause between two transactions, and the longest pause within one, in seconds.
    pause_s: float
    work_s: float
    # The share of its transactions that it aborts without an error.
    abort_share: float
    bytes_max: int
    kafka: bool = False
    # Set for a processor, which reads the first topic in a group and writes to the last one.
    member: MemberPlan | None = None


@dataclass(frozen=True, slots=True)
class BackupPlan:
    """The continuous backup of a schedule."""

    interval_ms: int
    retention_ms: int = _WEEK_MS
    # How long the archive keeps unused objects.
    grace_ms: int = 1_000
    # True if the schedule waits until the unused objects are deleted, which takes long.
    awaits_cleanup: bool = False
    # What disturbs the restore of a schedule with faults: "crashes" at random disk operations,
    # "seeding-crashes" as each log appears, or a "slow-broker".
    restore_fault: str = "crashes"
    # The longest time without a complete point, if the faults leave every partition available.
    gap_s_max: float | None = None

    @property
    def expires(self) -> bool:
        """True if deleted records leave the backup during the schedule."""
        return self.retention_ms < _WEEK_MS


@dataclass(frozen=True, slots=True)
class QueuePlan:
    """A queue on the first topic. The second topic receives its dead letters."""

    lock_duration_ms: int
    delivery_count_limit: int
    # For each partition. None leaves it unset, so that each worker has a limit of its own.
    locks_max: int | None
    # The number of workers that use the SDK's consumer, and of those that make their own calls.
    sdk_workers: int
    raw_workers: int
    # The mean pause between two sends, in seconds.
    pause_s: float
    # The number of delayed jobs that one partition gets at the start. A page has 256.
    delayed_burst: int = 0
    # By how much the clock of each coordinator runs fast, in parts per million.
    drift_ppm: tuple[int, ...] = ()
    # True if retention deletes every job as soon as the queue has finished it.
    is_protected: bool = False
    # True if that is the default retention, so that no setting of the topics names the queue.
    is_protected_by_default: bool = False


@dataclass(frozen=True, slots=True)
class Plan:
    """A schedule."""

    seed: int
    brokers: int
    voters: int
    lasts_s: float
    topics: tuple[TopicPlan, ...]
    writers: tuple[WriterPlan, ...]
    faults: tuple[Fault, ...]
    # The range of the usual network delay, in seconds.
    delay_s: tuple[float, float]
    # The range of a sync's duration, by broker.
    sync_s: tuple[tuple[float, float], ...]
    drift_ppm: tuple[int, ...]
    lose_outcome: float
    lose_entry: float
    # A follower that lags for this long leaves the ISR.
    lag_ms: int
    # Longest time that a voter of the quorum lags behind, seconds.
    voter_lag_s: float
    # Group coordinators, and members of a group that reads all topics.
    coordinators: int = 0
    members: tuple[MemberPlan, ...] = ()
    # Consumers of other groups, which make random calls.
    consumers: tuple[ConsumerPlan, ...] = ()
    # True if the records name schemas, which those consumers look up.
    has_typed_topics: bool = False
    # True if unused offsets expire after a minute, and the schedule waits for that.
    expires_offsets: bool = False
    # True if they are idle after a minute, and then stay until they are below the log start.
    keeps_offsets: bool = False
    # True if the nodes have Kafka ports, and each partition has Kafka readers too.
    kafka: bool = False
    # Transactional programs, and the coordinators' settings for them. With None, no id expires.
    programs: tuple[ProgramPlan, ...] = ()
    epoch_max: int = 32_767
    id_expiration_ms: int | None = None
    backup: BackupPlan | None = None
    # True if its writers send values that policies mask and drop.
    has_policies: bool = False
    # True if quiet senders push log lines to its topics.
    has_pushes: bool = False
    queue: QueuePlan | None = None
    # True if the SDK's producers and queue workers use every public call, and cancel some.
    varies_calls: bool = False
    # False lets every handover time out at once, so that leaders move abruptly.
    # Logs then diverge, and leaders are deposed without knowing it.
    hands_over: bool = True
    # True if a voter first starts long after the other nodes, and a voter crashes soon afterwards.
    has_late_voter: bool = False

    @property
    def erases(self) -> bool:
        """True if its writers send secrets, which an operator erases."""
        return any(fault.kind == "erase" for fault in self.faults)

    @property
    def has_schemas(self) -> bool:
        """True if clients register schemas."""
        return any(fault.kind == "register_schemas" for fault in self.faults)

    @property
    def has_events(self) -> bool:
        """True if some records are framed Avro, whose schemas an operator imports."""
        return any(fault.kind == "import_schemas" for fault in self.faults)

    @property
    def has_wrong_clocks(self) -> bool:
        """True if wall clocks jump by more than the retention."""
        return any(fault.kind == "wrong_clocks" for fault in self.faults)

    @property
    def sealing(self) -> bool:
        """True if its topics are sealed."""
        return any(("seal.enable", "true") in topic.configs for topic in self.topics)

    @property
    def tiering(self) -> bool:
        """True if its topics are archived."""
        return any(("remote.storage.enable", "true") in topic.configs for topic in self.topics)

    def with_faults(self, faults: tuple[Fault, ...]) -> "Plan":
        """Return the same plan with other faults."""
        return replace(self, faults=faults)


def draw_plan(seed: int, *, faults: bool = True, replication_factor: int = 0) -> Plan:
    """Draw the plan of a seed. If no replication factor is given, it is drawn, and is usually 3."""
    random = Random(f"{seed}/plan")
    drawn = random.choice((1, 3, 3, 3))
    replication_factor = replication_factor or drawn
    brokers = random.choice((3, 3, 4))
    lasts_s = random.uniform(6, 16)
    topics = tuple(_topic(random, number, replication_factor) for number in range(2))
    writers = tuple(_writer(random, number % len(topics)) for number in range(3))
    disturbed = faults and random.random() < 0.6
    plan = Plan(
        seed=seed,
        brokers=brokers,
        voters=random.choice((1, 3, 3)),
        lasts_s=lasts_s,
        topics=topics,
        writers=writers,
        faults=_faults(random, lasts_s) if faults else (),
        delay_s=random.choice(((0.0001, 0.0005), (0.0005, 0.003), (0.001, 0.02))),
        sync_s=draw_sync_s(random, brokers),
        drift_ppm=tuple(random.randint(-200, 200) if faults else 0 for _ in range(brokers)),
        lose_outcome=random.choice((0.0, 0.02, 0.1)) if disturbed else 0.0,
        lose_entry=random.choice((0.0, 0.02, 0.1)) if disturbed else 0.0,
        lag_ms=random.choice((10_000, 2_000, 500)) if faults else 10_000,
        voter_lag_s=random.choice((0.02, 0.02, 0.5)) if faults else 0.02,
    )
    lingers_ms = random.choices((0, 0, 10), k=len(writers))
    pairs = zip(writers, lingers_ms, strict=True)
    return replace(plan, writers=tuple(replace(one, linger_in_flight_ms=ms) for one, ms in pairs))


def with_compaction(plan: Plan) -> Plan:
    """Return the same schedule with continuous compaction.

    The records have no keys, so none may be removed. But segments are replaced and batches are
    merged while consumers and followers read them.
    """
    configs = {
        "cleanup.policy": "compact",
        "min.cleanable.dirty.ratio": "0.0",
        "segment.bytes": "65536",
    }
    topics = tuple(topic.with_configs(configs) for topic in plan.topics)
    writers = tuple(replace(one, pause_s=0.05, bytes_max=3_000) for one in plan.writers)
    return replace(plan, topics=topics, writers=writers)


def draw_sync_s(random: Random, brokers: int) -> tuple[tuple[float, float], ...]:
    """Draw each broker's sync duration. Sometimes one disk is far slower than the others, so that
    its broker has pending syncs to lose."""
    usual = random.choice(((0.0001, 0.002), (0.001, 0.01), (0.005, 0.05)))
    slow = random.randrange(brokers) if random.random() < _SLOW_BROKER else None
    return tuple(SLOW_SYNC_S if number == slow else usual for number in range(brokers))


def _topic(random: Random, number: int, replication_factor: int) -> TopicPlan:
    configs = {"segment.bytes": str(random.choice((65_536, 65_536, 1 << 28)))}
    if random.random() < 0.3:
        configs["flush.mode"] = "page_cache"
    if replication_factor >= 3:
        # Set this explicitly, so that a partition reassigned to two replicas keeps its guarantee.
        configs["min.insync.replicas"] = "2"
    return TopicPlan(
        f"topic{number}", random.choice((1, 2, 3)), replication_factor, tuple(configs.items())
    )


def _writer(random: Random, topic: int) -> WriterPlan:
    idempotent = random.random() < 0.7
    acks = "all" if idempotent or random.random() < 0.5 else "1"
    bytes_max = random.choice((40, 40, 3_000))
    return WriterPlan(topic, acks, idempotent, random.choice((0.05, 0.15, 0.5)), bytes_max)


def _faults(random: Random, lasts_s: float) -> tuple[Fault, ...]:
    weights = {
        kind: random.random() for kind, (chance, _) in CLASSES.items() if random.random() < chance
    }
    if not weights:
        return ()
    pause_s = random.choice((0.3, 1.0, 2.5))
    found = []
    at = random.uniform(2.0, 3.0)
    while at < lasts_s:
        kind = random.choices(list(weights), list(weights.values()))[0]
        found.append(
            Fault(
                at,
                kind,
                random.randrange(60),
                random.randrange(60),
                random.random(),
                random.uniform(0.05, max(0.06, CLASSES[kind][1])),
            )
        )
        at += random.expovariate(1 / pause_s)
    return tuple(found)
