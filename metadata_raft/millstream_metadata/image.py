"""The metadata of a cluster at one version, as immutable values.

Only ``commands.apply_entry`` and ``image_codec.decode_image`` create an ``Image``. A new version
shares all unchanged parts with the one before, so the raft thread can build the next image while
the event loop still reads this one. Mappings are plain dicts for speed; only the builder of a new
image may write to them.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import cached_property
from operator import attrgetter
from typing import Any
from zlib import crc32

from msgspec import Struct, field
from msgspec.structs import astuple

from millstream_metadata.archive import ArchiveState
from millstream_metadata.backup_state import BackupState
from millstream_metadata.catalog import Catalog
from millstream_metadata.clock.state import ClockState
from millstream_metadata.default_retention import DefaultRetention
from millstream_metadata.metadata_version import (
    FIRST_VERSION,
    TRACES_VERSION,
)
from millstream_metadata.schemas import SchemaRegistry
from millstream_metadata.security_state import SecurityState

OFFSETS_TOPIC = "__consumer_offsets"
TRANSACTIONS_TOPIC = "__transaction_state"
ALERT_STATE_TOPIC = "__alert_state"
ALERT_HISTORY_TOPIC = "__alert_history"
ERASURES_TOPIC = "__erasures"
SHARE_GROUPS_TOPIC = "__share_group_state"
INTERNAL_TOPICS = (
    OFFSETS_TOPIC,
    TRANSACTIONS_TOPIC,
    ALERT_STATE_TOPIC,
    ALERT_HISTORY_TOPIC,
    ERASURES_TOPIC,
    SHARE_GROUPS_TOPIC,
)
FLUSH_FSYNC = "fsync"
FLUSH_PAGE_CACHE = "page_cache"


class NamedListener(Struct, frozen=True):
    """The advertised addresses of one listener of a node. Port 0: it lacks that protocol."""

    name: str
    host: str = ""
    port: int = 0
    kafka_host: str = ""
    kafka_port: int = 0


class NodeState(Struct, frozen=True):
    """The registration of a broker or coordinator."""

    node_id: int
    # Increases with every registration of a new incarnation (invariant 3, node sessions).
    epoch: int
    incarnation_id: bytes
    # Subset of "broker", "metadata", "coordinator".
    roles: frozenset[str]
    host: str
    port: int
    rack: str
    # Version of the software.
    version: str
    # Random id of the log directory, 16 bytes; empty for nodes without one.
    directory_id: bytes
    # True until the node has caught up with the image, and after its session has ended. A fenced
    # node leads no partition.
    fenced: bool
    # The node is about to stop: it gets no partition to lead and no shard.
    shutting_down: bool = False
    # The log directory failed: the node leads nothing until a new incarnation registers.
    log_dir_offline: bool = False
    # The log directory was closed cleanly in the epoch before this one.
    clean_shutdown: bool = False
    # Highest epoch in which the node was unfenced. Its disk must hold this epoch (invariant 7,
    # unclean restarts).
    served_epoch: int = 0
    # Version of the image that first had this registration, or the end of its last session. The
    # node stays fenced until its own image has at least this version.
    registered_version: int = 0
    # Session timeout granted to the node, milliseconds. A new controller must wait as long as an
    # earlier one granted, or it could fence a node that is still in its session.
    session_timeout_ms: int = 0
    # The broker gets no new replicas, and its replicas are moved away.
    decommissioning: bool = False
    # The address that Kafka clients connect to; port 0: the node has no Kafka listener.
    kafka_host: str = ""
    kafka_port: int = 0
    # All listeners except the first, which the fields above describe.
    listeners: tuple[NamedListener, ...] = ()
    # The names and glob patterns of the node's log topics.
    log_topics: tuple[str, ...] = ()

    def listener(self, name: str) -> NamedListener:
        """The addresses of the listener with this name, or of the first listener for the empty
        name. Both ports are 0 if the node lacks the listener."""
        if not name:
            return NamedListener("", self.host, self.port, self.kafka_host, self.kafka_port)
        return next(
            (listener for listener in self.listeners if listener.name == name), NamedListener(name)
        )

    @property
    def address(self) -> str:
        """``host:port`` for gRPC, with an IPv6 address in brackets."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def may_lead(self) -> bool:
        """True if the node may lead partitions now."""
        return (
            "broker" in self.roles
            and not self.fenced
            and not self.shutting_down
            and not self.log_dir_offline
        )

    @property
    def takes_replicas(self) -> bool:
        """True if new replicas may be assigned to the node, even if it is down now."""
        return "broker" in self.roles and not self.decommissioning

    @property
    def may_coordinate(self) -> bool:
        """True if the node may own shards now."""
        return "coordinator" in self.roles and not self.fenced and not self.shutting_down


class RecoveredLog(Struct, frozen=True):
    """The end of the log of a member of LastKnownELR (invariant 7, unclean restarts)."""

    # Leader epoch of the last batch, and the offset after the last synced record.
    last_epoch: int
    synced_end_offset: int
    node_id: int

    @property
    def end(self) -> tuple[int, int]:
        """The key by which logs are compared. The longest log has the greatest key."""
        return self.last_epoch, self.synced_end_offset


class Reassignment(Struct, frozen=True):
    """A move of a partition to other replicas. Until it completes, the partition has both the old
    and the new replicas."""

    # Node ids after the move; the first one is then the preferred leader.
    target: tuple[int, ...]
    # Node ids that had no replica before; they come last in ``replicas``. Some may be from an
    # earlier target that was replaced or cancelled, and will leave again.
    added: tuple[int, ...]
    # min.insync.replicas after the move.
    min_isr: int


class Handover(Struct, frozen=True):
    """A planned change of leader that waits for the followers to catch up."""

    # The replica that an election has named. None: the leader is being drained or reassigned.
    successor_id: int | None = None


class Trim(Struct, frozen=True):
    """A deletion of the records below ``start_offset``, in leader epochs up to ``leader_epoch``.
    An offset alone is not enough: after an unclean election, new records can get lower offsets."""

    leader_epoch: int
    start_offset: int


class _EncodedState(Struct, frozen=True):
    """A state whose last field caches its serialised form. That field is not part of its value."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, type(self)) and astuple(self)[:-1] == astuple(other)[:-1]

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(astuple(self)[:-1])

    def __repr__(self) -> str:
        values = (f"{name}={getattr(self, name)!r}" for name in self.__struct_fields__[:-1])
        return f"{type(self).__name__}({', '.join(values)})"


class PartitionState(_EncodedState, frozen=True):
    """The state of a partition. Invariants 1 to 7, on metadata, define the terms."""

    number: int
    # None: no leader at present.
    leader_id: int | None
    # Increases with every change of leader, including a change to None (invariant 2, one leader per
    # epoch).
    leader_epoch: int
    # Increases with every change (invariant 1, partition changes).
    partition_epoch: int
    # Node ids; the first is the preferred leader.
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    # Eligible leader replicas: not in the ISR, but known to hold every acknowledged record.
    elr: tuple[int, ...] = ()
    # LastKnownELR. After all replicas have restarted uncleanly, the member with the longest log
    # becomes the leader (invariant 7, unclean restarts).
    last_known_elr: tuple[int, ...] = ()
    min_isr: int = 1
    # FLUSH_FSYNC or FLUSH_PAGE_CACHE.
    flush_mode: str = FLUSH_FSYNC
    # Node epochs up to this one may have served the partition in page-cache mode (invariant 7,
    # unclean restarts).
    fsync_after_node_epoch: int = 0
    # The leader may lack records. True until it changes the ISR for the first time (invariant 7,
    # unclean restarts).
    recovering: bool = False
    # The log ends that members of ``last_known_elr`` have reported since they registered.
    recovered_logs: tuple[RecoveredLog, ...] = ()
    # Replicas with corrupt logs, until they are in sync again. They lead only if an operator names
    # them (invariant 34, recovery).
    damaged: tuple[int, ...] = ()
    # None: the partition is not being moved.
    reassignment: Reassignment | None = None
    # Acknowledged records may be missing from the leader's log while ``recovering``, or from the
    # log of a leader elected from ``last_known_elr`` (invariants 5 and 7: clean elections and
    # unclean restarts).
    possible_loss: bool = False
    # While this is set, the leader accepts no writes (see ``partitions/handovers.py``).
    handover: Handover | None = None
    # The trims that a replica missed, oldest first. Every later leader repeats them before it
    # serves.
    trims: tuple[Trim, ...] = ()
    # This partition as a serialised field of a TopicRecord. The codec keeps it, so that writing a
    # snapshot only joins bytes.
    encoded: bytes = b""

    @property
    def adding(self) -> tuple[int, ...]:
        """Node ids that a reassignment adds."""
        return tuple(replica_id for replica_id in self._added if replica_id in self.target)

    @property
    def removing(self) -> tuple[int, ...]:
        """Node ids that leave when the reassignment is finished."""
        target = self.target
        return tuple(replica_id for replica_id in self.replicas if replica_id not in target)

    @property
    def target(self) -> tuple[int, ...]:
        """Node ids after the current reassignment; without one, the replicas."""
        return self.replicas if self.reassignment is None else self.reassignment.target

    @property
    def target_in_sync_min(self) -> int:
        """How many replicas of the target must be in the ISR before the other replicas are removed.

        Normally all of them are required. When a cancelled reassignment returns to the original
        replicas, min.insync.replicas are enough. The leader also waits for all other target
        replicas that are running (see ``in_sync_changes``)."""
        if self._added and self.target == self.settled:
            return min(self.min_isr, len(self.target))
        return len(self.target)

    @property
    def settled(self) -> tuple[int, ...]:
        """Node ids of the replicas that a reassignment did not add."""
        added = self._added
        return tuple(replica_id for replica_id in self.replicas if replica_id not in added)

    @property
    def counted(self) -> tuple[int, ...]:
        """Node ids of the replicas that make up the replication factor.

        Replicas that a reassignment adds count only if it removes none and the partition already
        has the min.insync.replicas of its target. That is the state of a partition that was created
        while one of its brokers was down (see ``decisions/topics.py``)."""
        move = self.reassignment
        if move is not None and move.min_isr == self.min_isr and not self.removing:
            return move.target
        return self.settled

    @property
    def _added(self) -> tuple[int, ...]:
        return self.reassignment.added if self.reassignment is not None else ()

    @property
    def preferred_leader_id(self) -> int:
        """The replica that should lead if it is in sync."""
        return self.target[0]

    @property
    def under_replicated(self) -> bool:
        """True while a replica that counts towards the replication factor is not in sync."""
        return any(replica_id not in self.isr for replica_id in self.counted)


#: The *shape* of a partition is all of its fields except its number and its serialised form, so
#: ``PartitionState(number, *shape)`` is the partition. Even a large image has few distinct shapes,
#: and work that depends only on the shape is done once per shape. This matters because fencing a
#: node changes thousands of partitions and must not delay the quorum.
shape_of: Callable[[PartitionState], tuple[Any, ...]] = attrgetter(
    *PartitionState.__struct_fields__[1:-1]
)


class TopicState(_EncodedState, frozen=True):
    """A topic with its partitions, by number."""

    name: str
    # 16 bytes. A topic that is recreated with the same name gets a new id.
    topic_id: bytes
    internal: bool
    # Values set on the topic itself. ``topic_config.effective`` adds the defaults.
    configs: Mapping[str, str]
    partitions: tuple[PartitionState, ...]
    # Serialised TopicRecord. The codec keeps it, so that writing a snapshot only joins bytes.
    encoded: bytes = b""


class ShardLease(Struct, frozen=True):
    """Which node coordinates the groups of one partition of ``__consumer_offsets``
    (invariant 28, shard ownership)."""

    # Number of the partition.
    shard: int
    # None: no coordinator is available.
    owner_id: int | None
    # Increases with every change of owner; also the producer epoch of the shard's writes.
    shard_epoch: int
    # The only producer id that may write to the shard's partition; never changes.
    producer_id: int


class RequestSession(Struct, frozen=True):
    """The last replies to one client, for exactly-once writes (invariant 1b, request ids)."""

    session_id: int
    # Highest sequence whose reply was dropped. Requests up to this sequence are rejected.
    forgotten_sequence: int = 0
    # (sequence, serialised ExecuteResponse), oldest reply first.
    replies: tuple[tuple[int, bytes], ...] = ()
    # Version of the image when the session was last used.
    used_version: int = 0
    # The principal that opened the session; empty if no ACLs applied to it.
    owner: str = ""

    def reply(self, sequence: int) -> bytes | None:
        """The reply to a sequence; None if there is none yet, or it was dropped."""
        return next((reply for number, reply in self.replies if number == sequence), None)


class Image(Struct, frozen=True, dict=True):
    """All metadata at one version. Topics are stored by id; a name is resolved once, where the
    request arrives."""

    # Increases by one with every command.
    version: int = 0
    # Empty until the first controller is elected.
    cluster_id: str = ""
    # The feature gate for commands and stored formats; see ``metadata_version.py``.
    metadata_version: int = FIRST_VERSION
    # Node id of the elected controller, 0 before the first election, and its epoch (invariant 1a,
    # controller epochs).
    controller_id: int = 0
    controller_epoch: int = 0
    # The next number of each kind. No number is ever used twice.
    next_node_epoch: int = 1
    next_producer_id: int = 1
    next_session_id: int = 1
    nodes: Mapping[int, NodeState] = field(default_factory=dict)
    topics: Mapping[bytes, TopicState] = field(default_factory=dict)
    topic_ids: Mapping[str, bytes] = field(default_factory=dict)
    # By shard number, one per partition of ``__consumer_offsets``.
    shards: tuple[ShardLease, ...] = ()
    sessions: Mapping[int, RequestSession] = field(default_factory=dict)
    # Bytes per second that a leader sends to replicas that are being added; 0: no limit.
    reassignment_bytes_per_s: int = 0
    security: SecurityState = field(default_factory=SecurityState)
    retention: DefaultRetention = field(default_factory=DefaultRetention)
    catalog: Catalog = field(default_factory=Catalog)
    schemas: SchemaRegistry = field(default_factory=SchemaRegistry)
    archive: ArchiveState = field(default_factory=ArchiveState)
    backups: BackupState = field(default_factory=BackupState)
    clock: ClockState = field(default_factory=ClockState)
    # The metadata version with which the cluster began, or the original of a restored cluster. It
    # is 0 if that was below ``TRACES_VERSION``, and until the first raise.
    initial_metadata_version: int = 0
    # By topic id and partition, the age in milliseconds of a recent election that may have lost
    # acknowledged records; see ``partitions/possible_losses.py``.
    possible_losses: Mapping[tuple[bytes, int], int] = field(default_factory=dict)

    @property
    def stores_spans_by_default(self) -> bool:
        """True if the cluster was created by a release that stores spans, and not upgraded."""
        return self.initial_metadata_version >= TRACES_VERSION

    def topic(self, name: str) -> TopicState | None:
        """The topic with a name, None if there is none."""
        topic_id = self.topic_ids.get(name)
        return None if topic_id is None else self.topics[topic_id]

    def partition(self, topic_id: bytes, number: int) -> PartitionState | None:
        """A partition, None if the topic or the number is unknown."""
        topic = self.topics.get(topic_id)
        if topic is None or not 0 <= number < len(topic.partitions):
            return None
        return topic.partitions[number]

    def node(self, node_id: int | None) -> NodeState | None:
        """The registration of a node, None if there is none."""
        return None if node_id is None else self.nodes.get(node_id)

    @property
    def transaction_shards(self) -> tuple[ShardLease, ...]:
        """The leases of the partitions of ``__transaction_state``; empty until that topic exists.
        Each partition shares the lease of the same partition of ``__consumer_offsets``."""
        topic = self.topic(TRANSACTIONS_TOPIC)
        return self.shards if topic is not None and topic.internal else ()

    @property
    def queue_shards(self) -> tuple[ShardLease, ...]:
        """Like ``transaction_shards``, for the partitions of ``__share_group_state``."""
        topic = self.topic(SHARE_GROUPS_TOPIC)
        return self.shards if topic is not None and topic.internal else ()

    @property
    def awaits_import(self) -> bool:
        """True if ``restore.from`` applies: the cluster is empty, or its import is unfinished."""
        if self.backups.origin is not None:
            return self.backups.is_importing
        is_used = self.topics or self.catalog.revision or self.schemas.revision
        return not is_used and self.security == SecurityState()

    def shard_of_group(self, group_id: str) -> int | None:
        """Shard of a group; None while ``__consumer_offsets`` does not exist."""
        return shard_of_group(group_id, len(self.shards)) if self.shards else None

    def partitions_of_node(self, node_id: int) -> Iterator[tuple[TopicState, PartitionState]]:
        """Every partition with a replica on the node. Walks the whole image."""
        for topic in self.topics.values():
            for partition in topic.partitions:
                if node_id in partition.replicas:
                    yield topic, partition

    def partitions_led_by(self, node_id: int) -> Iterator[tuple[TopicState, PartitionState]]:
        """Every partition that the node leads. Walks the whole image."""
        for topic in self.topics.values():
            for partition in topic.partitions:
                if partition.leader_id == node_id:
                    yield topic, partition

    def shards_owned_by(self, node_id: int) -> tuple[ShardLease, ...]:
        """The leases of a coordinator."""
        return tuple(lease for lease in self.shards if lease.owner_id == node_id)

    @cached_property
    def partition_count(self) -> int:
        """Number of partitions of all topics."""
        return sum(len(topic.partitions) for topic in self.topics.values())


EMPTY_IMAGE = Image()


def shard_of_group(group_id: str, shard_count: int) -> int:
    """Shard of a group: CRC-32 of its UTF-8 bytes, modulo the number of shards."""
    return crc32(group_id.encode()) % shard_count
