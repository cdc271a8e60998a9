"""Crashes a broker just after each restored log has appeared on its disk.

A crash at a random disk operation rarely hits the few operations in which a log can be incomplete.
"""

from collections.abc import Iterable

from millstream_server.storage.model.log_key import LogKey
from tests.simulation.world.nodes import LOG_PATH, BrokerMachine

# Opening a new log takes about this many operations of the disk.
_OPERATIONS_MAX = 10
_POWER_FAILURE_SHARE = 0.8


class SeedingCrashes:
    """Watches the disk of one broker, and starts the broker again after each crash."""

    def __init__(self, machine: BrokerMachine, keys: Iterable[tuple[bytes, int]]) -> None:
        self._machine = machine
        self._missing_folders = {f"{LOG_PATH}/{LogKey(*key).folder_name}" for key in keys}
        self._begin_operation = machine.disk.before
        machine.disk.before = self._before_operation
        machine.died = self._restart

    def _before_operation(self, operation: str) -> None:
        machine = self._machine
        appeared = set(filter(machine.disk.exists, self._missing_folders))
        self._missing_folders -= appeared
        if appeared and machine.dies_in is None:
            random = machine.world.faults_random
            machine.dies_in = random.randrange(_OPERATIONS_MAX)
            machine.dies_dark = random.random() < _POWER_FAILURE_SHARE
        self._begin_operation(operation)

    def _restart(self) -> None:
        self._machine.world.count("crashes_in_seeding")
        if not self._machine.running:
            self._machine.boot()
