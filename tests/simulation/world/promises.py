"""Decides whether faults exceeded the guarantee of an acknowledgement, so that a loss is excused.

The answer depends on the durability that the acknowledgement named:

- Replicated on disk: never, unless an operator orders an unclean election.
- Replicated in memory: if, since the record was sent, ``min.insync.replicas`` of the partition's
  brokers were down at once, and one of them lost its page cache. The others are not asked for their
  records, since they cannot prove that they lost nothing (invariant 7, unclean restarts).
- On the leader only: if the partition's leader has changed since, except in a planned move whose
  handover did not time out.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from millstream_metadata.image import Image, PartitionState
from tests.checker.history import Send
from tests.simulation.world.logs_on_disk import LogKey
from tests.simulation.world.nodes import BrokerMachine
from tests.simulation.world.plan import TopicPlan
from tests.simulation.world.world import World

# A deposed leader may acknowledge records until its session expires.
_DEPOSED_S = 5.0
_ALWAYS = 1 << 62
# A leader waits four seconds for its followers, by a clock that may run fast.
_HANDOVER_S = 3.99


class _Event(NamedTuple):
    """A broker went down, or rejoined an ISR."""

    at: float
    node_id: int
    # A broker that joins the ISR with a later node epoch has all committed records.
    node_epoch: int
    joins: bool = False
    lossy: bool = False


class Promises:
    """Observes broker failures, the fault injector and every metadata change."""

    def __init__(self, world: World, topics: Sequence[TopicPlan]) -> None:
        self._world = world
        self._topics = {topic.name: topic for topic in topics}
        self._names: dict[bytes, str] = {}
        self._gone: list[_Event] = []
        self._joined: dict[LogKey, list[_Event]] = defaultdict(list)
        # A cache of each partition's sorted events, with the sizes of the inputs that it was built
        # from.
        self._sorted: dict[LogKey, tuple[tuple[int, int, int], list[_Event]]] = {}
        # Every broker that the partition was ever assigned to.
        self._replicas: dict[LogKey, set[int]] = defaultdict(set)
        # When the current handover of each partition began.
        self._handover_at: dict[LogKey, float] = {}
        # When each partition last lost its leader, and when it last had an unclean election.
        self._led_at: dict[LogKey, float] = {}
        self._operated_at: dict[LogKey, float] = {}
        self._died_at: dict[int, float] = {}
        # Brokers with bad disks. They may lose data in any unclean shutdown.
        self.bad_disks: set[int] = set()
        world.decisions.observers.append(self._stepped)
        world.broker_observers.append(self._broker_starts)

    # Events

    def lost_memory(self, machine: BrokerMachine) -> None:
        """Record that a machine is down and has lost its unsynced data."""
        self._note_gone(machine.node_id, lossy=True)

    def disk_damaged(self, machine: BrokerMachine) -> None:
        """Record that a disk lost data, which may be discovered at any later time."""
        self.bad_disks.add(machine.node_id)
        now = self._world.loop.now
        self._gone.append(_Event(now, machine.node_id, _ALWAYS, lossy=True))

    def operator_elects(self, key: LogKey) -> None:
        """Record that an operator ordered an unclean election."""
        self._operated_at[key] = self._world.loop.now

    def _broker_starts(self, machine: BrokerMachine) -> None:
        directory = machine.app.directory
        if directory.previous_node_epoch and not directory.clean_shutdown:
            self._note_gone(machine.node_id, lossy=machine.node_id in self.bad_disks)
        process = machine.process
        assert process is not None
        process.on_death(lambda: self._died(machine))

    def _died(self, machine: BrokerMachine) -> None:
        self._died_at[machine.node_id] = self._world.loop.now
        if not machine.stopped_cleanly:
            self._note_gone(machine.node_id, lossy=False)

    def _note_gone(self, node_id: int, *, lossy: bool) -> None:
        """Record the event at the time of the broker's death, since it has no records
        sent later."""
        newest = self._world.decisions.newest
        node = newest.nodes.get(node_id) if newest is not None else None
        at = self._died_at.get(node_id, self._world.loop.now)
        self._gone.append(_Event(at, node_id, node.epoch if node else 0, lossy=lossy))

    def _stepped(self, before: Image, after: Image) -> None:
        for node in after.nodes.values():
            known = before.nodes.get(node.node_id)
            if node.log_dir_offline and known is not None and not known.log_dir_offline:
                event = _Event(self._world.loop.now, node.node_id, node.epoch)
                self._gone.append(event)
        for topic_id, topic in after.topics.items():
            old = before.topics.get(topic_id)
            if old is topic or topic.name not in self._topics:
                continue
            self._names[topic_id] = topic.name
            for state in topic.partitions:
                was = old.partitions[state.number] if old is not None else None
                self._partition_stepped((topic_id, state.number), was, state, after)

    def _partition_stepped(
        self, key: LogKey, was: PartitionState | None, now: PartitionState, after: Image
    ) -> None:
        at = self._world.loop.now
        self._replicas[key] |= set(now.replicas)
        if was is None:
            self._led_at[key] = -_DEPOSED_S
        elif was.leader_id != now.leader_id and not self._is_lossless(key, was, now):
            self._led_at[key] = at
        if now.handover is None:
            self._handover_at.pop(key, None)
        else:
            self._handover_at.setdefault(key, at)
        for node_id in set(now.isr) - set(was.isr if was is not None else ()):
            event = _Event(at, node_id, after.nodes[node_id].epoch, joins=True)
            self._joined[key].append(event)

    def _is_lossless(self, key: LogKey, was: PartitionState, now: PartitionState) -> bool:
        """Return True if a change of leader was planned, and the successor could catch up."""
        is_planned = was.leader_id in now.isr and now.leader_id in was.isr
        if not (is_planned and self._world.hands_over):
            return False
        former = next(one for one in self._world.brokers if one.node_id == was.leader_id)
        if former.serves and former.app.replicas.context.disk.refuses:
            replica = former.app.replicas.by_key.get(key)
            if replica is None or not replica.state.leading:
                return False
        at = self._world.loop.now
        return at - self._handover_at.get(key, at) < _HANDOVER_S

    # Conclusions

    @property
    def keys(self) -> Iterable[LogKey]:
        """All known partitions."""
        return self._replicas

    def outdone(self, key: LogKey, sent_at: float = 0.0) -> bool:
        """Return True if records replicated in memory at or after ``sent_at`` may be lost."""
        topic = self._topics[self._names[key[0]]]
        gone: dict[int, _Event] = {}
        lossy: set[int] = set()
        for event in self._events(key):
            known = gone.get(event.node_id)
            if event.joins:
                if known is not None and event.node_epoch > known.node_epoch:
                    del gone[event.node_id]
                    lossy.discard(event.node_id)
                continue
            if event.at < sent_at:
                continue
            if known is None or event.node_epoch > known.node_epoch:
                gone[event.node_id] = event
            if event.lossy:
                lossy.add(event.node_id)
            if lossy and len(gone) >= topic.min_in_sync:
                return True
        return False

    def _events(self, key: LogKey) -> list[_Event]:
        replicas, joined = self._replicas[key], self._joined[key]
        size = len(self._gone), len(joined), len(replicas)
        before = self._sorted.get(key)
        if before is not None and before[0] == size:
            return before[1]
        events = sorted([one for one in self._gone if one.node_id in replicas] + joined)
        self._sorted[key] = size, events
        return events

    def needs_operator(self, key: LogKey) -> bool:
        """Return True if the invariants allow the partition to wait for an operator. That is the
        only guarantee if replicas leave the ISR and the ELR while another has a bad disk."""
        return bool(self.bad_disks & self._replicas[key])

    def excuses(self, key: LogKey, send: Send) -> bool:
        """True if an acknowledged record may be lost."""
        if send.invoked_at <= self._operated_at.get(key, -1.0):
            return True
        topic = self._topics[self._names[key[0]]]
        if send.durability.startswith("LEADER") and topic.replication_factor > 1:
            return self._led_at[key] > send.invoked_at - _DEPOSED_S
        return send.durability.endswith("MEMORY") and self.outdone(key, send.invoked_at)

    def may_lose_synced(self, key: LogKey) -> bool:
        """True if the partition may have lost even synced records, such as markers."""
        return key in self._operated_at or (self.needs_operator(key) and key in self.broken())

    def broken(self) -> set[LogKey]:
        """Return the partitions that may have lost records that were acknowledged with acks=all."""
        return {
            key
            for key in self._replicas
            if key in self._operated_at
            or (not self._topics[self._names[key[0]]].fsync and self.outdone(key))
        }
