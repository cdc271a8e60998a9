"""Changes the members of a real quorum as the manual describes, and checks the results."""

import asyncio
import contextlib
import os
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import replace

import grpc

from millstream import AsyncAdmin, MillstreamError, NodeInUseError
from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_server.local_cluster import LocalCluster, NodePlan, ReservedPorts
from millstream_server.local_cluster.plan import DATA_FOLDER
from millstream_server.local_cluster.process import child_environment
from tests.cluster.metadata_calls import CHANNEL_OPTIONS

Report = controller.DescribeQuorumResponse
Request = Callable[[AsyncAdmin], Awaitable[None]]

_PATIENCE_S = 180.0
_ATTEMPT_MS = 20_000
_REPORT_S = 5.0
_POLL_S = 0.1
# A report takes its commit index from the Raft thread, and its membership from the event loop,
# which may be behind. It cannot still be behind after this many different commit indexes.
_WRONG_REPORTS = 3


class WrongMembers(RuntimeError):
    """A voter has a membership that contradicts the acknowledged changes."""


class Members:
    """The operator of one quorum. Its waits raise TimeoutError."""

    def __init__(
        self, cluster: LocalCluster, place: Callable[[NodePlan], NodePlan] = lambda node: node
    ) -> None:
        """``place`` may change the settings of a new metadata node before it starts."""
        self.cluster = cluster
        #: The voters after all acknowledged changes, oldest first.
        self.voters = list(cluster.plan.with_role("metadata"))
        #: The metadata nodes that should be running, which may be new or removed.
        self.running = list(self.voters)
        self.requests = 0
        #: The errors after which a request was repeated, by code.
        self.errors: Counter[str] = Counter()
        self._place = place
        self._ports = ReservedPorts()
        self._channels: dict[str, grpc.aio.Channel] = {}

    @property
    def addresses(self) -> list[str]:
        """The addresses of the running nodes of all roles, newest metadata node first."""
        others = [node for node in self.cluster.plan.nodes if node.role != "metadata"]
        return [node.address for node in (*reversed(self.running), *others)]

    async def close(self) -> None:
        """Close the connections, and release the ports of the added nodes."""
        await asyncio.gather(*(channel.close() for channel in self._channels.values()))
        self._ports.close()

    # Nodes

    async def start_new(self, node_id: int = 0) -> NodePlan:
        """Format a node with ``--join`` and start it. By default, it gets an unused id."""
        node = self._plan(node_id or 1 + max(one.node_id for one in self.cluster.plan.nodes))
        waiting = _Waiting()
        while failure := await _format_for_joining(node):
            await waiting.pause(f"{node.name} cannot be formatted: {failure}")
        await self._start(node)
        return node

    async def start_elsewhere(self, voter: NodePlan) -> NodePlan:
        """Kill a voter, and start it again with the same data at a new address."""
        await self.stop(voter)
        node = self._plan(voter.node_id)
        (voter.folder / DATA_FOLDER).rename(node.folder / DATA_FOLDER)
        self.voters[self.voters.index(voter)] = node
        await self._start(node)
        return node

    async def stop(self, node: NodePlan) -> None:
        """Kill a node permanently."""
        self.running.remove(node)
        await asyncio.to_thread(self.cluster.kill, node.name)

    def _plan(self, node_id: int) -> NodePlan:
        plan = self.cluster.plan
        earlier = plan.with_role("metadata")
        name = f"metadata-{len(earlier) + 1}"
        port, admin_port = self._ports.take_all([0, 0])
        node = NodePlan(name, "metadata", node_id, port, admin_port, plan.folder / name)
        contacts = [node if one.node_id == node_id else one for one in self.voters]
        config = {
            **earlier[0].config,
            "node.id": node_id,
            "data.dir": str(node.folder / DATA_FOLDER),
            "listeners": node.address,
            "admin.listener": node.admin_address,
            "controller.quorum.voters": [f"{one.node_id}@{one.address}" for one in contacts],
        }
        node = self._place(replace(node, config=config))
        node.folder.mkdir()
        node.config_path.write_text(node.toml())
        self.cluster.plan = replace(plan, nodes=(*plan.nodes, node))
        return node

    async def _start(self, node: NodePlan) -> None:
        self.running.append(node)
        await self.restart(node)

    async def restart(self, node: NodePlan) -> None:
        """Start a node that was killed, and wait until it has read its log."""
        await asyncio.to_thread(self.cluster.restart, node.name)
        waiting = _Waiting()
        while not await self._report(node):
            self.check_running()
            await waiting.pause(f"{node.name} does not respond")

    def check_running(self) -> None:
        """Raise RuntimeError if a node has exited. No fault may be active."""
        for node in self.cluster.plan.nodes:
            is_needed = node.role != "metadata" or node in self.running
            if is_needed and not self.cluster.is_running(node.name):
                last_lines = node.log_path.read_text(errors="replace").splitlines()[-5:]
                raise RuntimeError("\n".join([f"{node.name} exited:", *last_lines]))

    # Changes

    async def add(self, node: NodePlan) -> None:
        """Make a running node a voter."""
        await self._repeat(lambda admin: admin.add_voter(node.node_id, node.address))
        self.voters.append(node)

    async def remove(self, voter: NodePlan) -> None:
        """Remove a voter, which keeps running."""
        await self._repeat(lambda admin: admin.remove_voter(voter.node_id))
        self.voters.remove(voter)

    async def move(self, voter: NodePlan) -> None:
        """Record the address that ``start_elsewhere`` gave to a voter."""
        await self._repeat(lambda admin: admin.move_voter(voter.node_id, voter.address))

    async def remove_in_vain(self, voter: NodePlan) -> None:
        """Request a removal that would lose the majority, until it is rejected for that reason.
        Raises WrongMembers if any node appends the removal."""

        async def request(admin: AsyncAdmin) -> None:
            with contextlib.suppress(NodeInUseError):
                await admin.remove_voter(voter.node_id)

        holders = [one for one in self.voters if self.cluster.is_running(one.name)]
        requesting = asyncio.create_task(self._repeat(request))
        try:
            while True:
                is_done = requesting.done()
                for node, report in zip(holders, await self._reports(holders), strict=True):
                    if report and voter.node_id not in report.membership.voters:
                        raise WrongMembers(
                            f"{node.name} appended the removal of node {voter.node_id}, which "
                            "loses the majority"
                        )
                if is_done:
                    return requesting.result()
                await asyncio.sleep(_POLL_S)
        finally:
            requesting.cancel()
            await asyncio.gather(requesting, return_exceptions=True)

    async def _repeat(self, request: Request) -> None:
        waiting = _Waiting()
        while True:
            self.requests += 1
            try:
                async with AsyncAdmin(
                    bootstrap_servers=self.cluster.bootstrap_servers,
                    default_api_timeout_ms=_ATTEMPT_MS,
                ) as admin:
                    return await request(admin)
            except MillstreamError as error:
                self.errors[error.code] += 1
                await waiting.pause(f"the change still fails: {error}")

    # The voters' own views

    async def leader(self) -> tuple[NodePlan, Report]:
        """Wait for a running node that believes that it leads, and return it with its report."""
        waiting = _Waiting()
        while not (found := await self.find_leader()):
            await waiting.pause("the quorum has no leader")
        return found

    async def find_leader(self) -> tuple[NodePlan, Report] | None:
        """Return the leader of the highest term with its report, or None if no node leads."""
        nodes = list(self.running)
        leaders = [
            (node, report)
            for node, report in zip(nodes, await self._reports(nodes), strict=True)
            if report and report.quorum.leader_id == node.node_id
        ]
        return max(leaders, key=lambda one: one[1].quorum.term, default=None)

    async def check_agreed(self, entries: int = 0) -> None:
        """Wait until every voter has committed the leader's log and ``entries`` more, and has the
        expected membership. No change or fault may be active. Raises WrongMembers."""
        _, leading = await self.leader()
        # The leader has every acknowledged change, even if it does not know yet that it is
        # committed.
        goal = leading.last_index
        expected = {one.node_id: one.address for one in self.voters}
        wrong_at: dict[str, set[int]] = defaultdict(set)
        left, waiting = list(self.voters), _Waiting()
        while left:
            self.check_running()
            await waiting.pause(f"{left[0].name} has not committed index {goal + entries}")
            for node, report in zip(list(left), await self._reports(left), strict=True):
                if not report or report.quorum.commit_index < goal:
                    continue
                voters, learners = dict(report.membership.voters), dict(report.membership.learners)
                if voters != expected or learners:
                    wrong_at[node.name].add(report.quorum.commit_index)
                elif report.quorum.commit_index >= goal + entries:
                    left.remove(node)
                if len(wrong_at[node.name]) >= _WRONG_REPORTS:
                    raise WrongMembers(
                        f"{node.name} has the voters {voters} and the learners {learners}, but "
                        f"the voters should be {expected}"
                    )

    async def check_snapshots(self, snapshot_entries: int) -> None:
        """Wait until the last change is left only in snapshots, and check that the voters still
        have it after they were all killed. Raises WrongMembers."""
        await self.check_agreed(2 * snapshot_entries)
        for act in (self.cluster.kill, self.cluster.restart):
            for voter in self.voters:
                await asyncio.to_thread(act, voter.name)
        await self.check_agreed()

    async def _reports(self, nodes: list[NodePlan]) -> list[Report | None]:
        return await asyncio.gather(*map(self._report, nodes))

    async def _report(self, node: NodePlan) -> Report | None:
        """Return a node's view of the quorum, or None if it is down or still starting."""
        if node.name not in self._channels:
            self._channels[node.name] = grpc.aio.insecure_channel(node.address, CHANNEL_OPTIONS)
        stub = controller_grpc.ControllerServiceStub(self._channels[node.name])
        try:
            report: Report = await stub.DescribeQuorum(
                controller.DescribeQuorumRequest(), timeout=_REPORT_S
            )
        except grpc.aio.AioRpcError:
            return None
        return report if report.membership.voters else None


class _Waiting:
    """The deadline of a polling loop."""

    def __init__(self) -> None:
        self._deadline_s = time.monotonic() + _PATIENCE_S

    async def pause(self, state: str) -> None:
        """Wait before the next attempt. Raises TimeoutError with ``state`` after the deadline."""
        if time.monotonic() >= self._deadline_s:
            raise TimeoutError(f"after {_PATIENCE_S:g} s, {state}")
        await asyncio.sleep(_POLL_S)


async def _format_for_joining(node: NodePlan) -> str:
    """Run ``millstream format --join``, and return its output if it fails."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "millstream_server.cli", "format", "--join"),
        *("--config", str(node.config_path)),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=child_environment(os.environ),
    )
    output, _ = await process.communicate()
    return f"exit code {process.returncode}: {output.decode()}" if process.returncode else ""
