"""Checks every replica of a restore, not only those that lead (invariant 53, restores)."""

from millstream_metadata.image import OFFSETS_TOPIC, Image
from millstream_server.policies.topics import is_compacted
from millstream_server.storage.model.log_key import LogKey
from tests.simulation.world.nodes import BrokerMachine
from tests.simulation.world.world import World


class RestoreChecks:
    """Observes the metadata and the logs. It assumes that the source can always be read."""

    def __init__(self, world: World) -> None:
        self._world = world
        # Violations, as (name, text).
        self.found: list[tuple[str, str]] = []
        world.broker_observers.append(self._check_recovered_logs)
        world.decisions.observers.append(self._check_completed_sources)

    def _check_recovered_logs(self, machine: BrokerMachine) -> None:
        """A log that survives a crash is not seeded again, and its replica may be elected."""
        image = self._world.decisions.newest
        if image is None:
            return
        for key, log in machine.app.replicas.context.directory.logs.items():
            source = image.backups.source(*key)
            if source is None:
                continue
            topic, state = image.topics[key.topic_id], image.partition(*key)
            # Such a replica may have replaced its seeded log because it was stale.
            if is_compacted(topic) and machine.node_id not in (*state.isr, *state.elr):
                continue
            name = topic.name
            # The log of the groups' offsets is rebuilt, so it has other offsets than its source.
            if name != OFFSETS_TOPIC and log.end_offset < source.end_offset:
                text = f"{name}-{key.partition} ends at {log.end_offset} of {source.end_offset}"
                self.found.append(("partial-seed-recovered", f"{machine.host}: {text}"))

    def _check_completed_sources(self, before: Image, after: Image) -> None:
        for key in sorted(before.backups.sources.keys() - after.backups.sources.keys()):
            state = after.partition(*key)
            for machine in self._world.brokers:
                is_replica = state is not None and machine.node_id in state.replicas
                if is_replica and machine.serves and _needs_source(machine, LogKey(*key), after):
                    place = f"{after.topics[key[0]].name}-{key[1]}"
                    self.found.append(("restore-completed-early", f"{machine.host} lacks {place}"))


def _needs_source(machine: BrokerMachine, key: LogKey, image: Image) -> bool:
    log = machine.app.replicas.context.directory.logs.get(key)
    if log is None:
        return True
    pointer = image.archive.pointer(*key)
    is_archived = pointer is not None and pointer.end_offset >= log.evicted_end
    return log.has_evicted and not is_archived
