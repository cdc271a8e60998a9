"""``millstream backup URL`` in a simulated process: production's client and ``SeparateBackup``."""

from enum import Enum, auto

from millstream._client.async_client import AsyncClient
from millstream._client.config import ClientConfig
from millstream._errors import MillstreamError
from millstream.shared.tooling.connection import Connection
from millstream_protocol.errors import ServiceError
from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.store.errors import StoreError
from millstream_server.backup.separate.client import BackupClient
from millstream_server.backup.separate.guard import DivergedBackupError
from millstream_server.backup.separate.run import SeparateBackup
from millstream_server.backup.separate.segment_erasure import local_rewriter
from tests.fakes.memory_store import Faults, MemoryBucket, MemoryStore
from tests.simulation.world.clients import client_process, opener
from tests.simulation.world.world import World

_URL = "file:///backup"


class Ending(Enum):
    """How a run ended."""

    COMPLETE = auto()
    REJECTED = auto()
    FAILED = auto()
    KILLED = auto()


class SeparateRun:
    """Starts at once. It is killed when it writes a key that contains ``killed_at``, if set."""

    def __init__(
        self, world: World, bucket: MemoryBucket, *, force: bool = False, killed_at: str = ""
    ) -> None:
        self.ending: Ending | None = None
        self._world = world
        self._force = force
        self._killed_at = killed_at
        self._process = client_process(world, f"backup{len(world.clients)}")
        self._store = MemoryStore(bucket, self._process.random)
        self._store.faults = Faults(delay_ms=(1, 10))
        bucket.observers.append(self._bucket_changes)
        self._process.spawn(self._main())

    def _bucket_changes(self, operation: str, key: str) -> None:
        if self.ending is None and self._killed_at and self._killed_at in key:
            self.ending = Ending.KILLED
            self._world.loop.call_in(0, self._process.kill)

    async def _main(self) -> None:
        process = self._process
        servers = ",".join(machine.address for machine in self._world.brokers)
        connections = AsyncClient(
            ClientConfig.resolve(None, bootstrap_servers=servers, retries=2),
            clock=process,
            random=process.random,
            open_channel=opener(self._world, process),
        )
        try:
            await connections.start()
            self.ending = await self._back_up(BackupClient(Connection(connections)))
        except DivergedBackupError:
            self.ending = Ending.REJECTED
        except MillstreamError, ServiceError, StoreError:
            self.ending = Ending.FAILED
        await connections.close()

    async def _back_up(self, client: BackupClient) -> Ending:
        store = self._store
        begun = await client.begin(_URL)
        rewrite = local_rewriter(BackupLoader(store))
        random = self._process.random
        backup = SeparateBackup(client, begun, store, random, rewrite, force=self._force)
        return Ending.FAILED if (await backup.run()).problems else Ending.COMPLETE
