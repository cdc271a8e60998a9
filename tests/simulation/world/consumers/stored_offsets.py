"""Reports every change of a group's offsets in the coordinators to the group's ledger."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tests.simulation.world.consumers.ledger import Ledger
from tests.simulation.world.group_history import Place
from tests.simulation.world.process import Process
from tests.simulation.world.world import World


@dataclass
class _Shard:
    """The last look at a shard. A coordinator creates a new ``core`` whenever it loads a shard."""

    epoch: int
    core: Any
    # The committed offsets of each group that has been seen in the shard.
    offsets: dict[str, dict[tuple[bytes, int], Any]]


class StoredOffsets:
    """Watches the newest owner of each shard. Fetching offsets would miss short-lived ones."""

    def __init__(self, world: World, ledgers: Mapping[str, Ledger], places: list[Place]) -> None:
        self._coordinators = {machine.host: machine for machine in world.coordinators}
        self._ledgers = ledgers
        self._places = places
        self._shards: dict[int, _Shard] = {}
        self._topic_names: dict[bytes, str] = {}

    def after_event(self, process: Process | None) -> None:
        """Look at a coordinator that has just run."""
        machine = None if process is None else self._coordinators.get(process.host)
        if machine is None or not machine.serves:
            return
        for runtime in machine.app.shards.serving():
            lease, core = runtime.lease, runtime.core
            shard = self._shards.setdefault(lease.shard, _Shard(lease.shard_epoch, core, {}))
            if lease.shard_epoch >= shard.epoch:
                self._look_at(shard, core)
                shard.epoch, shard.core = lease.shard_epoch, core

    def _look_at(self, shard: _Shard, core: Any) -> None:
        for name, ledger in self._ledgers.items():
            group = core.state.groups.get(name)
            offsets = {} if group is None else group.committed_offsets
            if offsets == shard.offsets.get(name, {}):
                continue
            self._topic_names |= {key: topic.name for key, topic in core.topics.by_id.items()}
            before, after = self._by_place(shard.offsets.get(name, {})), self._by_place(offsets)
            shard.offsets[name] = dict(offsets)
            report = ledger.changed if core is shard.core else ledger.loaded
            for place in self._places:
                if after.get(place) != before.get(place):
                    report(place, after.get(place))

    def _by_place(self, offsets: Mapping[tuple[bytes, int], Any]) -> dict[Place, int]:
        return {
            (self._topic_names.get(topic_id, ""), number): committed.offset
            for (topic_id, number), committed in offsets.items()
        }
