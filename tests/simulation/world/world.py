"""The simulated world of one seed: loop, network, quorum, machines, clients and counters."""

import gc
import logging
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any
from unittest.mock import patch
from weakref import WeakKeyDictionary

import structlog

from millstream._client import process_exit
from millstream._client.clock import Real
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.storage.model.errors import StorageError
from tests.simulation.world.archive.store import SimArchive
from tests.simulation.world.backups.secrets import Secrets
from tests.simulation.world.coordinators import CoordinatorMachine
from tests.simulation.world.decisions import Decisions
from tests.simulation.world.loop import CURRENT, SimLoop
from tests.simulation.world.network import Network
from tests.simulation.world.nodes import BrokerMachine, Machine, MetadataMachine, Settings
from tests.simulation.world.plan import BackupPlan
from tests.simulation.world.policies.lines import Tokens
from tests.simulation.world.process import Process
from tests.simulation.world.quorum import Quorum, QuorumFaults
from tests.simulation.world.schemas.values import Events

COORDINATOR_ID = 51
METADATA_ID = 101


class World:
    """The state of one simulation. Each part has its own random generator, so that one part's draws
    do not change another's."""

    def __init__(
        self,
        seed: int,
        *,
        brokers: int = 3,
        voters: int = 3,
        quorum_faults: QuorumFaults | None = None,
        topic_configs: dict[str, str] | None = None,
        lag_ms: int = 10_000,
        coordinators: int = 0,
        kafka: bool = False,
        transactions: TransactionConfig | None = None,
        sealing: bool = False,
        tiering: bool = False,
        backup: BackupPlan | None = None,
        restores: bool = False,
        queues: bool = False,
        hands_over: bool = True,
    ) -> None:
        self.seed = seed
        # True if brokers and coordinators have a Kafka port.
        self.kafka = kafka
        # True if they serve queues.
        self.queues = queues
        self.hands_over = hands_over
        # True if the writers' records name schemas.
        self.has_typed_topics = False
        # The offsets below which a trim has succeeded, by topic and partition.
        self.trimmed_below: dict[tuple[str, int], int] = {}
        self.loop = SimLoop()
        self.network = Network(self.loop, self.part_random("network"))
        self.faults_random = self.part_random("faults")
        self.voters = tuple(
            (METADATA_ID + number, f"m{number + 1}:9092") for number in range(voters)
        )
        self.quorum = Quorum(
            self.loop,
            self.network,
            self.part_random("quorum"),
            [node_id for node_id, _ in self.voters],
            quorum_faults or QuorumFaults(),
        )
        self.decisions = Decisions()
        self.settings = Settings(
            self.voters,
            topic_configs or {},
            lag_ms,
            transactions,
            sealing=sealing,
            tiering=tiering,
            backup=backup,
        )
        if restores:
            self.settings.restore(brokers)
        self.events = Events()
        self.secrets = Secrets(self.events)
        # The highest log start offset that any replica of a partition has had.
        self.start_offsets: dict[tuple[str, int], int] = {}
        self.tokens = Tokens()
        self.archive = SimArchive(self)
        self.brokers = [
            BrokerMachine(self, number, f"b{number}") for number in range(1, brokers + 1)
        ]
        self.coordinators = [
            CoordinatorMachine(self, COORDINATOR_ID + number, f"g{number + 1}")
            for number in range(coordinators)
        ]
        self.metadata = [
            MetadataMachine(self, node_id, address.partition(":")[0])
            for node_id, address in self.voters
        ]
        self.processes: list[Process] = []
        # The processes that are not nodes.
        self.clients: list[Process] = []
        # Errors that production code logged: (event, exception, process).
        self.logged: list[tuple[str, BaseException | None, str]] = []
        self.broker_observers: list[Callable[[BrokerMachine], None]] = []
        # Counters of what happened, by name.
        self.counts: dict[str, int] = {}

    @property
    def machines(self) -> list[Machine]:
        """Brokers, coordinators, then metadata nodes."""
        return [*self.brokers, *self.coordinators, *self.metadata]

    def running_broker(self, number: int) -> BrokerMachine | None:
        """Return a running broker, selected by ``number`` modulo the number of running brokers."""
        running = [machine for machine in self.brokers if machine.running]
        return running[number % len(running)] if running else None

    def part_random(self, part: str) -> Random:
        """Return the random generator for one part. String seeds do not depend on the hash seed."""
        return Random(f"{self.seed}/{part}")

    def process(self, name: str, host: str, **clock: Any) -> Process:
        """Create a process that starts now."""
        process = Process(self.loop, name, host, self.part_random(name), **clock)
        process.on_death(lambda: self.network.process_died(process))
        self.processes.append(process)
        return process

    def count(self, what: str, by: int = 1) -> None:
        """Increment an event counter."""
        self.counts[what] = self.counts.get(what, 0) + by

    def observe_broker(self, machine: BrokerMachine) -> None:
        """A broker is wired and about to serve."""
        for observer in self.broker_observers:
            observer(machine)

    def boot_all(self) -> None:
        """Start every node."""
        for machine in self.machines:
            machine.boot()

    def run_for(self, seconds: float) -> None:
        """Advance the simulation by ``seconds``."""
        self.loop.run_until(self.loop.now + seconds)

    def errors(self) -> Iterator[tuple[str, str]]:
        """Yield the name and the description of each exception that no fault explains."""
        for message, error, process in self.loop.failures:
            yield "unhandled-error", f"{process}: {message}: {error!r}"
        for event, error, process in self.logged:
            if error is not None and not isinstance(error, OSError | StorageError):
                yield "logged-error", f"{process}: {event}: {error!r}"
        for process in self.processes:
            for task in process.tasks if process.alive else ():
                # The exception was never retrieved. asyncio would log it when it finalises the
                # task.
                if task.done() and not task.cancelled() and task._log_traceback:
                    name = getattr(task.get_coro(), "__qualname__", "a task")
                    yield "task-died", f"{process.name}: {name}: {task.exception()!r}"

    def close(self) -> None:
        """Tear down all processes and the loop."""
        hook = sys.unraisablehook
        sys.unraisablehook = lambda _: None
        try:
            for process in self.processes:
                process.bury()
            self.loop.close()
            gc.collect()
        finally:
            sys.unraisablehook = hook


@contextmanager
def simulation(make: Callable[[], World]) -> Generator[World]:
    """Run a world. Logged errors go to ``world.logged``. Garbage is collected only at fixed
    moments, since finalizers may run code."""
    before = structlog.get_config()
    collecting = gc.isenabled()
    gc.disable()
    # Collect the previous world, which its caller still referenced when it was closed.
    gc.collect()
    # Exclude existing objects from the collection when this world is closed.
    gc.freeze()
    world = make()

    def keep(_: Any, __: str, event: dict[str, Any]) -> Any:
        error = event.get("exc_info")
        caught = sys.exc_info()[1] if error else None
        process = CURRENT.get()
        text = str(event.pop("event", ""))
        detail = event.get("error") or event.get("reason")
        world.logged.append(
            (
                f"{text}: {detail}" if detail else text,
                caught,
                process.name if process is not None else "simulator",
            )
        )
        raise structlog.DropEvent

    structlog.configure(
        processors=[keep],
        wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR),
        cache_logger_on_first_use=False,
    )
    # Clients log a warning for every fault, which would drown out a campaign's output.
    # `process` logs an error for every job or record that fails for good.
    levels = {
        "millstream": logging.ERROR,
        "millstream.queue": logging.CRITICAL,
        "millstream.process": logging.CRITICAL,
    }
    levels_before = {name: logging.getLogger(name).level for name in levels}
    _set_levels(levels)
    try:
        with (
            # An iteration over a consumer reads this clock directly.
            patch.object(Real, "monotonic", staticmethod(world.loop.time)),
            # The clients of killed processes must not report anything when the real one exits.
            patch.object(process_exit, "_clients", WeakKeyDictionary()),
        ):
            yield world
    finally:
        world.close()
        gc.unfreeze()
        structlog.configure(**before)
        _set_levels(levels_before)
        if collecting:
            gc.enable()


def _set_levels(levels: dict[str, int]) -> None:
    for name, level in levels.items():
        logging.getLogger(name).setLevel(level)
