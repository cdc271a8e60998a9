"""Builds the metadata service of one node: consensus, image, controller, sessions, servicer."""

import asyncio
import contextlib
import random
from collections.abc import Callable, Mapping
from typing import Protocol, runtime_checkable

from prometheus_client import CollectorRegistry

from millstream_metadata.commands.state_machine import MetadataStateMachine
from millstream_metadata.decisions.version import VersionLimit, own_report, version_limits
from millstream_metadata.delta import Delta
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_raft.consensus import Consensus, StateMachine
from millstream_raft.fail_stop import exit_process
from millstream_raft.interfaces import FailStop
from millstream_raft.network.transport import CHANNEL_OPTIONS, RaftServicer
from millstream_raft.node.pysyncobj_consensus import PySyncObjConsensus
from millstream_raft.raft_config import RaftConfig
from millstream_server.metadata.candidates import inspector
from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.controller import Controller
from millstream_server.metadata.image_watchers import ImageWatchers
from millstream_server.metadata.metrics import MetadataMetrics
from millstream_server.metadata.node_liveness import NodeLiveness
from millstream_server.metadata.partition_upkeep import PartitionUpkeep
from millstream_server.metadata.quorum_changes import QuorumChanges
from millstream_server.metadata.replicated_image import ReplicatedImage
from millstream_server.metadata.servicer import CONTROLLER_SERVICE, RAFT_SERVICE, ControllerServicer
from millstream_server.metadata.version_upgrade import VersionUpgrade
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.network.reconnect_probe import ReconnectProbe, TcpReconnectProbe
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.interfaces import Files, MachineClock

# Interval at which ``wait_until_voting`` checks.
_POLL_S = 0.05
# The longest wait for the next controller, which normally becomes active right after its election.
_TAKE_OVER_S = 0.5
ConsensusFactory = Callable[[StateMachine], Consensus]


@runtime_checkable
class ServedConsensus(Protocol):
    """A consensus whose voters talk to each other over this node's port."""

    #: True once a voter was rejected because of its release.
    has_met_old_voter: bool

    @property
    def servicer(self) -> RaftServicer:
        """The handler of the streams from the other voters."""

    @property
    def versions(self) -> Mapping[int, str]:
        """Software versions of the voters this node has talked to, by node id."""


def quorum_on_disk(
    config: MetadataConfig,
    identity: NodeIdentity,
    directory: str,
    raft_config: RaftConfig,
    *,
    clock: MachineClock,
    files: Files,
    random: random.Random,
    dial: Dial = dial_plaintext,
    fail_stop: FailStop = exit_process,
) -> ConsensusFactory:
    """Consensus as used in production, with its files in ``directory``. ``dial`` connects to the
    other voters, and ``fail_stop`` ends a node that cannot go on."""

    def make(state_machine: StateMachine) -> Consensus:
        return PySyncObjConsensus(
            identity.node_id,
            dict(config.voters),
            directory,
            state_machine,
            cluster_id=identity.cluster_id,
            files=files,
            clock=clock,
            random=random,
            config=raft_config,
            channel_factory=lambda peer, address: dial(peer, address, CHANNEL_OPTIONS),
            advertised=identity.reachable_address,
            version=identity.version,
            metadata_versions=own_report(config.metadata_version_max),
            peer_version_min=OLDEST_VERSION,
            fail_stop=fail_stop,
        )

    return make


class MetadataApp:
    """One metadata node."""

    def __init__(
        self,
        config: MetadataConfig,
        identity: NodeIdentity,
        consensus: ConsensusFactory,
        *,
        clock: MachineClock,
        random: random.Random,
        metrics: CollectorRegistry,
        probe: ReconnectProbe | None = None,
        dial: Dial = dial_plaintext,
        fail_stop: FailStop = exit_process,
    ) -> None:
        """Starts nothing. Raises ValueError for a bad configuration."""
        config.validate()
        identity.validate()
        self._config = config
        self._machine = MetadataStateMachine()
        self.consensus = consensus(self._machine)
        self._watchers = ImageWatchers(
            watchers_max=config.watchers_max,
            queue_bytes_max=config.watcher_queue_bytes_max,
            chunk_bytes=config.snapshot_chunk_bytes,
            pulse_ms=config.watch_pulse_ms,
        )
        self._replicated = replicated = ReplicatedImage(self._machine, self._watchers)
        self.consensus.on_commit(replicated)
        self._metrics = MetadataMetrics(metrics)
        self.controller = Controller(
            self.consensus,
            replicated,
            identity,
            config,
            clock,
            random,
            self._metrics,
            self._version_limits,
            dial,
            fail_stop,
        )
        self.liveness = NodeLiveness(
            self.controller, identity, config, clock, probe or TcpReconnectProbe(), self._metrics
        )
        self.upkeep = PartitionUpkeep(
            self.controller,
            replicated,
            config,
            clock,
            self._metrics,
            self.liveness.refusing_disks,
            self.liveness.archive_usable,
        )
        self._version_upgrade = VersionUpgrade(
            self.controller, replicated, config.metadata_version_check_interval_ms
        )
        self._servicer = ControllerServicer(
            self.controller,
            self.liveness,
            self._watchers,
            self.consensus,
            QuorumChanges(self.controller, self.consensus, config, clock, inspector(dial)),
            identity,
            self._versions,
        )
        self._metrics.read_from(
            self.consensus.status,
            lambda: self.controller.is_active,
            lambda: self._machine.snapshot_bytes,
            lambda: self._watchers.count,
            lambda: len(self.liveness.refusing_disks),
            lambda: self.controller.image,
            self.controller.version_limits,
        )

    @property
    def has_met_old_voter(self) -> bool:
        """True once a voter that does not support ``OLDEST_VERSION`` has tried to connect."""
        return isinstance(self.consensus, ServedConsensus) and self.consensus.has_met_old_voter

    def _versions(self) -> Mapping[int, str]:
        return self.consensus.versions if isinstance(self.consensus, ServedConsensus) else {}

    def _version_limits(self) -> list[VersionLimit]:
        own = own_report(self._config.metadata_version_max)
        voters = {**self.consensus.metadata_versions, self.consensus.node_id: own}
        member_ids = self.consensus.membership.members
        sessions = self.liveness.metadata_versions()
        return version_limits(self.controller.image, member_ids, voters, sessions)

    async def open(self) -> None:
        """Nothing to do before the port is served: the consensus loads its files in ``start``."""

    def register(self, table: CallTable) -> None:
        """Add the services of a metadata node to a table of calls."""
        table.add(CONTROLLER_SERVICE, self._servicer)
        if isinstance(self.consensus, ServedConsensus):
            table.add(RAFT_SERVICE, self.consensus.servicer)

    async def start(self) -> None:
        """Join the quorum. Raises the consensus's error if its folder is unusable."""
        await self.consensus.start()
        self.liveness.start()
        self.upkeep.start()

    async def wait_until_voting(self, version: int, is_voter: Callable[[], bool]) -> None:
        """Return once this node has this metadata version and may vote, or is not a voter. A
        rolling restart then stops the next node, and needs this node's vote. A voter votes
        immediately unless it joined late or lost its disk."""
        while is_voter() and (  # noqa: ASYNC110 - there is no event for the end of that time
            self.controller.image.version < version or self.consensus.status().non_voting_until
        ):
            await asyncio.sleep(_POLL_S)

    async def _hand_over(self) -> None:
        """Let another node become the controller while this node can still announce it to the nodes
        that follow its image. They then switch immediately, and no write waits for an election
        timeout."""
        replaced = asyncio.Event()

        def note(delta: Delta) -> None:
            if delta.controller_changed:
                replaced.set()

        self._replicated.subscribe(note)
        if await self.consensus.resign():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_TAKE_OVER_S):
                    await replaced.wait()

    async def stop(self) -> None:
        """Hand over the leadership, end all sessions and watches, then leave the quorum. Everything
        committed is kept."""
        await self._hand_over()
        self._watchers.drop_all("the metadata node is shutting down")
        await self.upkeep.stop()
        await self.liveness.stop()
        self.controller.stop()
        await self.consensus.stop()
