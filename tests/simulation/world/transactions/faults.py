"""Faults of transactional programs. ``faults.py`` calls the method that a fault's kind names."""

from collections.abc import Callable, Sequence

from tests.simulation.world.administration import Operator
from tests.simulation.world.coordinators import CoordinatorMachine
from tests.simulation.world.network_faults import NetworkFaults
from tests.simulation.world.nodes import Machine
from tests.simulation.world.plan import Fault
from tests.simulation.world.transactions.programs import Instance, Program
from tests.simulation.world.world import World


class TransactionFaults:
    """Each method injects a fault, returns its description, and undoes it after its duration."""

    def __init__(self, world: World, programs: Sequence[Program], operator: Operator) -> None:
        self._world = world
        self._network = NetworkFaults(world)
        self._programs = programs
        self._operator = operator

    def _program(self, fault: Fault) -> Program:
        return self._programs[fault.first % len(self._programs)]

    def _running(self, fault: Fault) -> Instance | None:
        instance = self._program(fault).newest
        return instance if instance.process.alive and not instance.process.paused else None

    def _coordinator(self, fault: Fault) -> CoordinatorMachine | None:
        image = self._world.decisions.newest
        if image is None or not image.transaction_shards:
            return None
        shard = image.shard_of_group(self._program(fault).plan.transactional_id)
        owner_id = image.transaction_shards[shard].owner_id
        found = (one for one in self._world.coordinators if one.node_id == owner_id)
        return next((one for one in found if one.running), None)

    def _later(self, fault: Fault, action: Callable[[], None]) -> None:
        self._world.loop.call_in(fault.lasts_s, action)

    def kill_program(self, fault: Fault) -> str | None:
        """A program is killed, and restarts later."""
        if (instance := self._running(fault)) is None:
            return None
        self._program(fault).downtime_s = fault.lasts_s
        instance.process.kill()
        return f"{instance.name} is killed"

    def pause_program(self, fault: Fault) -> str | None:
        """A program is paused, possibly beyond its transaction's timeout and its session."""
        if (instance := self._running(fault)) is None:
            return None
        instance.process.pause()
        self._later(fault, instance.process.resume)
        return f"{instance.name} is paused for {fault.lasts_s:.2f} s"

    def zombie(self, fault: Fault) -> str | None:
        """A program is paused, and another instance takes over its transactional id."""
        if (paused := self.pause_program(fault)) is None:
            return None
        self._program(fault).start()
        return f"{paused}, and is replaced"

    def deafen_program(self, fault: Fault) -> str | None:
        """A program's requests arrive, but the responses of coordinators or of all nodes do not."""
        if (instance := self._running(fault)) is None:
            return None
        nodes: list[Machine] = [*self._world.coordinators]
        nodes += self._world.brokers if fault.amount < 0.5 else ()
        self._network.cut_links([(one.host, instance.process.host) for one in nodes], fault)
        hosts = ", ".join(one.host for one in nodes)
        return f"{instance.name} receives nothing from {hosts} for {fault.lasts_s:.2f} s"

    def late_produce(self, fault: Fault) -> str | None:
        """The next Produce request of a Kafka client arrives late, or on time and again later."""
        instance = self._running(fault)
        if instance is None or not self._program(fault).plan.kafka:
            return None
        instance.producer.delay_s = fault.lasts_s
        instance.producer.duplicates = fault.amount < 0.5
        how = "is duplicated after" if fault.amount < 0.5 else "is delayed by"
        return f"the next Produce request of {instance.name} {how} {fault.lasts_s:.2f} s"

    def abort_transaction(self, fault: Fault) -> str:
        """An operator aborts a program's open transaction."""
        name = self._program(fault).plan.transactional_id
        self._operator.abort_transaction(name)
        return f"the transaction of {name} is to be aborted"

    def delay_markers(self, fault: Fault) -> str | None:
        """A program's coordinator is cut off from one broker and from the metadata nodes. Its
        markers arrive when the next coordinator may already have written them."""
        if (machine := self._coordinator(fault)) is None:
            return None
        broker = self._world.brokers[fault.second % len(self._world.brokers)]
        self._network.cut_links([(machine.host, broker.host)], fault)
        self._network.cut_off(machine, self._world.metadata, fault)
        return f"{machine.host} reaches neither {broker.host} nor the metadata nodes"

    def delay_joins(self, fault: Fault) -> str | None:
        """A program's coordinator responds slowly to the brokers and the other coordinators."""
        if (machine := self._coordinator(fault)) is None:
            return None
        others = [one for one in self._world.coordinators if one is not machine]
        target = (*self._world.brokers, *others)[fault.second % (len(self._world.brokers) + 1)]
        link = self._world.network.link(machine.host, target.host)
        link.extra_s = 2 * fault.amount
        self._later(fault, lambda: setattr(link, "extra_s", 0.0))
        return f"{machine.host} to {target.host} takes up to {link.extra_s:.2f} s"

    def cut_followers(self, fault: Fault) -> str | None:
        """The leader of a partition of the first topic reaches no other broker."""
        image = self._world.decisions.newest
        topic = image.topic("topic0") if image is not None else None
        leader_id = topic and topic.partitions[fault.first % len(topic.partitions)].leader_id
        leader = next((one for one in self._world.brokers if one.node_id == leader_id), None)
        if leader is None:
            return None
        self._network.cut_off(leader, self._world.brokers, fault)
        return f"{leader.host} is cut off from the other brokers for {fault.lasts_s:.2f} s"

    def coordinator_clock(self, fault: Fault) -> str | None:
        """The wall clock of a program's coordinator jumps by up to an hour."""
        if (machine := self._coordinator(fault)) is None:
            return None
        jump_ms = int((fault.amount - 0.5) * 2 * 3_600_000)
        machine.wall_offset_ms += jump_ms
        machine.process.wall_offset_ms += jump_ms
        return f"the wall clock of {machine.host} jumps by {jump_ms / 1000:.0f} s"
