"""The operator who runs ``millstream backup --force`` after a log has lost committed records."""

from contextlib import suppress

from millstream_protocol.errors import ServiceError
from millstream_server.backup.blockages import is_lost_records_problem
from millstream_server.backup.broker.feature import BrokerBackup
from tests.simulation.world.world import World

_PAUSE_S = 1.0


def keep_forcing_backups(world: World) -> None:
    """Force a round whenever the driver asks for it. Call this only if the faults have exceeded a
    partition's guarantee, so that any other such request leaves the backup stuck."""
    for machine in world.brokers:
        if machine.serves and is_lost_records_problem(machine.app.backup.progress.error):
            machine.process.spawn(_force(world, machine.app.backup))
    world.loop.call_in(_PAUSE_S, keep_forcing_backups, world)


async def _force(world: World, backup: BrokerBackup) -> None:
    with suppress(ServiceError):
        await backup.run_now(force=True)
        world.count("forced_backups")
