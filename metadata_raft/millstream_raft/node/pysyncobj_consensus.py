"""``Consensus`` on PySyncObj, as used in production.

::

    event loop                                   raft thread
    propose, barrier  --> ProposalQueue -------> RaftDriver -> RaftCore -> journal, vote, snapshot
    RaftServicer      --> RaftThread inbox ----> (filter)                  state machine
    Link, listener    <-- outcomes, in order <--

The raft thread passes outcomes to the event loop in the order in which they happened. So the
listener is notified of an entry before its ``propose`` returns, and of a change of leadership
between the right entries.
"""

import asyncio
import contextlib
from collections.abc import Mapping

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import raft_pb2 as wire
from millstream_protocol.v1.metadata_command_pb2 import MetadataVersionReport
from millstream_raft.adapter.core import RaftCore
from millstream_raft.consensus import (
    CommitListener,
    ConsensusStatus,
    LeadershipCallback,
    NotProposed,
    OutcomeUnknown,
    StateMachine,
)
from millstream_raft.directory_errors import (
    REPLACE_DISK,
    ForeignDirectory,
    RaftDirectoryError,
    describe_other_history,
    describe_superseded,
)
from millstream_raft.fail_stop import exit_process
from millstream_raft.interfaces import Clock, FailStop, Files, Random
from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.membership.addresses import AddressBook, PeerRoute
from millstream_raft.membership.members import Membership, initial_membership
from millstream_raft.membership.superseded import is_superseded
from millstream_raft.network.links import Links
from millstream_raft.network.transport import ChannelFactory, RaftServicer
from millstream_raft.node.group_commit import Proposal, ProposalQueue
from millstream_raft.node.raft_driver import (
    Admitted,
    Answered,
    Committed,
    LeadershipSeen,
    MembersSeen,
    MessageArrived,
    Outcome,
    OutgoingMessage,
    PeerConnected,
    PeerDisconnected,
    RaftDriver,
    RaftReplica,
    ResignRequest,
    Restored,
    StepDownRequest,
)
from millstream_raft.node.raft_thread import RaftThread
from millstream_raft.protocol.non_voting import was_formatted_again
from millstream_raft.raft_config import RaftConfig
from millstream_raft.raft_messages import RaftEnvelope
from millstream_raft.rules import ALL_RULES, RaftRule
from millstream_raft.storage.directory import check_directory
from millstream_raft.storage.history_file import HistoryFile
from millstream_raft.storage.journal import Journal
from millstream_raft.storage.snapshot_file import SnapshotFile
from millstream_raft.storage.vote import VoteFile

_log = structlog.get_logger()


class PySyncObjConsensus:
    """One metadata node. Implements ``Consensus``. ``voters`` has the configured host:port of
    metadata nodes by id. It must include all initial voters until the members first change."""

    def __init__(
        self,
        node_id: int,
        voters: Mapping[int, str],
        directory: str,
        state_machine: StateMachine,
        *,
        cluster_id: str,
        files: Files,
        clock: Clock,
        random: Random,
        channel_factory: ChannelFactory,
        fail_stop: FailStop = exit_process,
        config: RaftConfig | None = None,
        advertised: str = "",
        version: str = "",
        metadata_versions: MetadataVersionReport | None = None,
        peer_version_min: int = 0,
        rules: frozenset[RaftRule] = ALL_RULES,
    ) -> None:
        """``advertised`` is this node's own host:port, if it is known. ``version`` (of Millstream)
        and ``metadata_versions`` are sent to the other nodes. Nodes that do not support the
        metadata version ``peer_version_min`` are rejected. ``start`` opens the files and
        connections. Raises ValueError for a bad configuration."""
        self._config = config or RaftConfig()
        self._config.validate()
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._addresses = AddressBook(node_id, dict(voters), advertised)
        # Both are replaced when the folder has been read.
        self._initial_voter_ids: frozenset[int] = frozenset()
        self._members = self._resolved = MembersSeen(initial_membership(()), initial_membership(()))
        self._directory = directory
        self._state_machine = state_machine
        self._files, self._clock, self._random = files, clock, random
        self._fail_stop = fail_stop
        self._rules = rules
        self._version = version
        self._metadata_versions = metadata_versions
        self._peer_version_min = peer_version_min
        #: True once a voter was rejected because of its release.
        self.has_met_old_voter = False
        self._listener: CommitListener | None = None
        self._callbacks: list[LeadershipCallback] = []
        self._seen = LeadershipSeen(False, None, 0)
        self._status: ConsensusStatus | None = None
        # Set at the next change of the leader.
        self._led = asyncio.Event()
        self._pending: set[Proposal] = set()
        self._running = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._driver: RaftDriver | None = None
        self._links = Links(self._hello, self, self._config, channel_factory)
        self._queue = ProposalQueue(
            waiting_entries_max=self._config.waiting_entries_max,
            waiting_bytes_max=self._config.waiting_bytes_max,
            batch_entries_max=self._config.batch_entries_max,
            batch_bytes_max=self._config.batch_bytes_max,
        )
        self._thread = RaftThread(
            f"raft-{node_id}", self._open, self._on_opened, self._post, fail_stop
        )
        self._servicer = RaftServicer(cluster_id, node_id, self)

    # ``Consensus``, on the event loop.

    @property
    def node_id(self) -> int:
        """The node id of this voter."""
        return self._node_id

    @property
    def leader_id(self) -> int | None:
        """The leader as far as this node knows, or None."""
        return self._seen.leader_id

    @property
    def is_leader(self) -> bool:
        """True while this node leads, and has applied the entries of all earlier terms."""
        return self._seen.is_leader

    @property
    def term(self) -> int:
        """The current term."""
        return self._seen.term

    @property
    def membership(self) -> Membership:
        """The newest membership in this node's log."""
        return self._resolved.latest

    @property
    def committed_membership(self) -> Membership:
        """The newest membership that this node knows to be committed."""
        return self._resolved.committed

    @property
    def initial_voter_ids(self) -> frozenset[int]:
        """The voters with which the quorum was formed."""
        return self._initial_voter_ids

    def on_leadership(self, callback: LeadershipCallback) -> None:
        """Add a callback for every change of ``is_leader``."""
        self._callbacks.append(callback)

    def on_commit(self, listener: CommitListener) -> None:
        """Set the listener for committed entries, before ``start``."""
        self._listener = listener

    @property
    def servicer(self) -> RaftServicer:
        """The handler of the streams from the other voters, which the node's server must serve."""
        return self._servicer

    @property
    def versions(self) -> Mapping[int, str]:
        """The Millstream version of every voter that has connected so far. The version is an empty
        string if the voter did not send one."""
        return {**self._servicer.versions, self._node_id: self._version}

    @property
    def metadata_versions(self) -> Mapping[int, MetadataVersionReport]:
        """The reports of the other members that are connected in both directions, by node id."""
        status = self.status()
        members = {**status.voters, **status.learners}
        return {
            peer: report
            for peer, report in self._servicer.metadata_versions.items()
            if peer in members and members[peer].connected
        }

    async def start(self) -> None:
        """Load the state and join the quorum. The server of ``register`` should be running."""
        self._loop = asyncio.get_running_loop()
        opened: asyncio.Future[RaftDriver] = self._loop.create_future()
        self._opening = opened
        self._thread.start()
        self._driver = await opened
        self._running = True
        self._connect()

    async def stop(self) -> None:
        """Close the links and stop the Raft thread. Pending proposals fail."""
        self._servicer.stop()
        if not self._running:
            return
        self._running = False
        await self._links.stop()
        self._thread.stop()
        await asyncio.get_running_loop().run_in_executor(None, self._thread.join)
        await asyncio.sleep(0)  # let the loop deliver the last outcomes
        for proposal in list(self._pending):
            self._fail(proposal, OutcomeUnknown("the node stopped"))
        self._lead(LeadershipSeen(False, None, self._seen.term))

    async def resign(self) -> bool:
        """Transfer the leadership before a stop. Returns True if another voter now leads."""
        if not self._running or not self._seen.is_leader or len(self.membership.voters) == 1:
            return False
        self._thread.put(ResignRequest())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._config.election_timeout_max_ms / 1000):
                while self._seen.leader_id in (None, self._node_id):
                    self._led = asyncio.Event()
                    await self._led.wait()
        return self._seen.leader_id not in (None, self._node_id)

    async def propose(self, entry: bytes, timeout_ms: int) -> bytes:
        """Commit an entry and return its result. Raises NotProposed or OutcomeUnknown."""
        result, _ = await self._make(entry, timeout_ms)
        return result

    async def change_membership(self, wanted: Membership, timeout_ms: int) -> None:
        """Commit a new membership. Raises NotProposed or OutcomeUnknown."""
        await self._make(None, timeout_ms, membership=wanted)

    def step_down(self) -> None:
        """Ask another voter to become the leader, and continue as a follower."""
        self._thread.put(StepDownRequest())

    def admit(self, leader_id: int, term: int, index: int) -> None:
        """Let this node join the history whose admission it awaits."""
        self._thread.put(Admitted(RecoveryPoint(leader_id, term, index)))

    async def barrier(self, timeout_ms: int) -> int:
        """Prove leadership with a round trip to a majority, and return the applied index."""
        _, index = await self._make(None, timeout_ms)
        return index

    def status(self) -> ConsensusStatus:
        """Return the quorum as this node last saw it."""
        status = self._status
        if status is not None:
            return status
        return ConsensusStatus(self._node_id, None, False, 0, 0, 0, 0, 0, 0, 0, 0, {}, 0)

    # Events of the transport, on the event loop.

    def check_caller(self, hello: wire.RaftHello) -> None:
        """Raise ServiceError unless this node may accept a stream from the caller."""
        if not self._running:
            raise ServiceError(Reason.UNAVAILABLE, "the node is starting")
        if hello.metadata_versions.supported < self._peer_version_min:
            self.has_met_old_voter = True
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                f"node {hello.from_node_id} runs a release that does not support metadata version "
                f"{self._peer_version_min}: upgrade the node",
            )
        initial = self._initial_voter_ids
        if hello.initial_voter_ids and frozenset(hello.initial_voter_ids) != initial:
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                f"node {self._node_id} belongs to a quorum that was formed with the voters "
                f"{sorted(initial)}, and node {hello.from_node_id} to one with "
                f"{list(hello.initial_voter_ids)}. To add a node to an existing cluster, empty its "
                "data folder, and run 'millstream format --join'",
            )
        if was_formatted_again(self.membership, self.status(), hello.membership_index):
            self._fail_stop(
                f"node {self._node_id} was formatted for a new cluster, but node "
                f"{hello.from_node_id} shows that this cluster's quorum has already been changed. "
                "If the node's disk is not mounted, mount it. Otherwise, move the data folder "
                f"away, name a current voter in controller.quorum.voters, and {REPLACE_DISK}"
            )
        # Its stream would replace the stream of the node's current folder.
        if is_superseded(self.membership, hello.from_node_id, hello.membership_index):
            raise ServiceError(
                Reason.PERMISSION_DENIED, describe_superseded(hello.from_node_id, self._node_id)
            )
        if not hello.address and hello.from_node_id not in self.membership.members:
            raise ServiceError(
                Reason.PERMISSION_DENIED, f"node {hello.from_node_id} is not a member of the quorum"
            )

    def callers_changed(self) -> None:
        """Update the outgoing links, because the callers' addresses may have changed."""
        self._connect()

    def message_arrived(self, sender: int, envelope: RaftEnvelope) -> None:
        """Pass a message to the Raft thread."""
        if self._running:
            self._thread.put(MessageArrived(sender, envelope))

    def peer_connected(self, peer: int) -> None:
        """Notify the Raft thread that messages can be sent to a peer."""
        _log.info("metadata node connected", node_id=self._node_id, peer_id=peer)
        self._thread.put(PeerConnected(peer))

    def peer_disconnected(self, peer: int) -> None:
        """Notify the Raft thread that a peer is no longer reachable."""
        _log.info("metadata node disconnected", node_id=self._node_id, peer_id=peer)
        self._thread.put(PeerDisconnected(peer))

    # Connections, on the event loop.

    def _connect(self) -> None:
        """Update the addresses and the links after a change of the members or of the callers."""
        book, announced = self._addresses, self._servicer.announced
        latest, committed = self._members.latest, self._members.committed
        self._resolved = MembersSeen(
            book.resolve(latest, announced), book.resolve(committed, announced)
        )
        if self._running:
            self._links.keep(book.routes(latest, announced))

    def _hello(self, peer: int, route: PeerRoute) -> wire.RaftHello:
        # A response announces nothing, or two nodes would keep responding to each other forever.
        address = "" if route.is_response else self.membership.members.get(self._node_id, "")
        return wire.RaftHello(
            cluster_id=self._cluster_id,
            from_node_id=self._node_id,
            to_node_id=peer,
            version=self._version,
            metadata_versions=self._metadata_versions,
            initial_voter_ids=sorted(self._initial_voter_ids),
            address=address,
            membership_index=self.membership.index,
        )

    def _take_members(self, members: MembersSeen) -> None:
        before, self._members = self._members, members
        self._connect()
        if members.committed != before.committed:
            _log.info(
                "metadata quorum membership changed",
                node_id=self._node_id,
                voters=self.committed_membership.voters,
                learners=self.committed_membership.learners,
            )

    # Proposals, on the event loop.

    async def _make(
        self,
        entry: bytes | None,
        timeout_ms: int,
        *,
        membership: Membership | None = None,
    ) -> tuple[bytes, int]:
        if not self._running or self._loop is None:
            raise NotProposed("the node is not running")
        if not self._seen.is_leader:
            raise NotProposed("this node is not the leader", self._seen.leader_id)
        proposal = Proposal(entry, self._loop.create_future(), membership=membership)
        if self._queue.add(proposal):
            self._thread.wake()
        self._pending.add(proposal)
        deadline = self._loop.call_later(timeout_ms / 1000, self._expire, proposal, timeout_ms)
        try:
            return await proposal.waiter
        finally:
            deadline.cancel()
            self._pending.discard(proposal)
            if proposal.waiter.cancelled():
                self._queue.withdraw(proposal)

    def _expire(self, proposal: Proposal, timeout_ms: int) -> None:
        leader = self._seen.leader_id
        if self._queue.withdraw(proposal):
            self._fail(proposal, NotProposed(f"not proposed within {timeout_ms} ms", leader))
        else:
            self._fail(proposal, OutcomeUnknown(f"no result within {timeout_ms} ms", leader))

    def _fail(self, proposal: Proposal, error: NotProposed | OutcomeUnknown) -> None:
        if not proposal.waiter.done():
            proposal.waiter.set_exception(error)

    # On the raft thread.

    def _open(self) -> RaftDriver:
        try:
            identity = check_directory(
                self._directory, self._cluster_id, self._node_id, self._files
            )
            votes = VoteFile(self._directory, self._files, self._fail_stop)
            history = HistoryFile(self._directory, self._files, self._fail_stop)
            snapshots = SnapshotFile(self._directory, self._files, self._fail_stop)
            journal = Journal(
                self._directory, self._files, self._fail_stop, self._rules, votes.journal_mark
            )
        except OSError as error:
            raise RaftDirectoryError(f"cannot read {self._directory}: {error}") from error
        snapshots.check_reaches(journal.entries[0])
        replica = RaftReplica(self._state_machine)
        core = RaftCore(
            self._node_id,
            identity.voter_ids,
            journal=journal,
            votes=votes,
            history=history,
            snapshots=snapshots,
            apply=replica.apply,
            dump=replica.dump,
            restore=replica.restore,
            send=replica.send,
            config=self._config,
            clock=self._clock,
            random=self._random,
            fail_stop=self._fail_stop,
            rules=self._rules,
            formatted_with=identity.membership,
        )
        self._check_addresses(core.membership)
        self._initial_voter_ids = identity.voter_ids
        return RaftDriver(core, replica, self._queue, journal, snapshots)

    def _check_addresses(self, membership: Membership) -> None:
        voters = self._addresses.resolve(membership, {}).voters
        unknown = [
            voter_id
            for voter_id, address in voters.items()
            if not address and voter_id != self._node_id
        ]
        if unknown and self._node_id in voters:
            raise ForeignDirectory(
                f"{self._directory} belongs to a quorum with the voters {sorted(voters)}, but "
                f"controller.quorum.voters lacks {unknown}. To remove a voter, use 'millstream "
                "metadata quorum remove'"
            )

    def _on_opened(self, driver: RaftDriver | None, error: BaseException | None) -> None:
        if driver is not None:
            self._take_status(driver.status())
        members = self._members if driver is None else driver.members

        def notify() -> None:
            self._members = members
            if self._opening.done():
                return
            if driver is not None:
                self._opening.set_result(driver)
            else:
                self._opening.set_exception(error or RuntimeError("not opened"))

        self._call_on_loop(notify)

    def _post(self, driver: RaftDriver, outcomes: list[Outcome]) -> None:
        self._take_status(driver.status())
        if outcomes:
            self._call_on_loop(self._deliver, outcomes)

    def _take_status(self, status: ConsensusStatus) -> None:
        if status.non_voting_until != self.status().non_voting_until:
            _log.warning(
                "Raft voter does not vote until it has caught up"
                if status.non_voting_until
                else "Raft voter has caught up and resumes voting",
                node_id=self._node_id,
                non_voting_until=status.non_voting_until,
                commit_index=status.commit_index,
            )
        for peer, history_id in status.strangers.items() - self.status().strangers.items():
            problem = describe_other_history(self._node_id, status.history_id, peer, history_id)
            _log.error("ignoring a metadata node of another history", problem=problem)
        self._status = status

    def _call_on_loop(self, function: object, *args: object) -> None:
        try:
            self._loop.call_soon_threadsafe(function, *args)  # type: ignore[union-attr,arg-type]
        except RuntimeError:
            pass  # the loop is closed, so nothing waits for this

    # Outcomes, on the event loop.

    def _deliver(self, outcomes: list[Outcome]) -> None:
        try:
            self._dispatch_outcomes(outcomes)
        except Exception as error:  # noqa: BLE001 - the loop would never get the missed outcomes
            self._fail_stop(f"the listener of the metadata log failed: {error!r}")

    def _dispatch_outcomes(self, outcomes: list[Outcome]) -> None:
        for outcome in outcomes:
            match outcome:
                case OutgoingMessage(peer, envelope):
                    self._links.send(peer, envelope)
                case MembersSeen():
                    self._take_members(outcome)
                case Committed(index, entry, result):
                    if self._listener is not None:
                        self._listener.committed(index, entry, result)
                case Answered(proposal, index, result, error):
                    if error is not None:
                        self._fail(proposal, error)  # type: ignore[arg-type]
                    elif not proposal.waiter.done():
                        proposal.waiter.set_result((result, index))
                case LeadershipSeen():
                    self._lead(outcome)
                case Restored(index, snapshot):
                    if self._listener is not None:
                        self._listener.restored(index, snapshot)

    def _lead(self, seen: LeadershipSeen) -> None:
        before, self._seen = self._seen, seen
        self._led.set()
        if before != seen:
            _log.info(
                "metadata quorum has a leader"
                if seen.leader_id
                else "metadata quorum has no leader",
                node_id=self._node_id,
                leader_id=seen.leader_id,
                term=seen.term,
            )
        if before.is_leader != seen.is_leader:
            for callback in self._callbacks:
                callback(seen.is_leader, seen.term)
