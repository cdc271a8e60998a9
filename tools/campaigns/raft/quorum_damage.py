"""Corrupts files of the voters in a real quorum, and observes how the voters react."""

import os
import random
import shutil
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

import grpc

from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_raft.storage.vote import decode_vote
from millstream_server.local_cluster import NodePlan
from millstream_server.local_cluster.readiness import is_ready
from tests.cluster.quorum_faults import POLL_S, READY_TIMEOUT_S, Quorum

_REFUSAL = "the node cannot run"
_LOSS = "lost entries that it had acknowledged"

Change = Callable[[Path, random.Random], None]


def flip_bit(path: Path, chance: random.Random) -> None:
    """Flip a bit anywhere in a file."""
    content = bytearray(path.read_bytes())
    place = chance.randrange(len(content))
    content[place] ^= 1 << chance.randrange(8)
    path.write_bytes(content)


def truncate(path: Path, chance: random.Random) -> None:
    """Truncate a file at a random position."""
    os.truncate(path, chance.randrange(path.stat().st_size))


@dataclass(frozen=True, slots=True)
class Damage:
    """The corruption of one file of a voter, applied between its kill and its restart."""

    file: str
    change: Change

    @property
    def kind(self) -> str:
        """The name of the change."""
        return self.change.__name__

    def __str__(self) -> str:
        return f"{self.kind} of {self.file}"


RAFT_DAMAGES = tuple(
    Damage(f"metadata/{file}", change)
    for file in ("journal", "vote", "snapshot")
    for change in (flip_bit, truncate)
)
DAMAGES = (
    *RAFT_DAMAGES,
    *(
        Damage(file, change)
        for file in ("metadata/identity", "metadata/history", "node.json")
        for change in (flip_bit, truncate)
    ),
)


class Fate(Enum):
    """How a voter reacted to corruption."""

    # The voter refused to start, and logged the reason.
    REFUSED = "refused"
    # The voter started, learned from the leader that it had lost entries, logged this and stopped.
    TOLD = "told"
    # The voter started and has all entries. Either no acknowledged data was corrupted, or the loss
    # was undetectable and the other voters had the data.
    RECOVERED = "recovered"


@dataclass(frozen=True, slots=True)
class Outcome:
    """One voter's reaction, and the message that it logged."""

    fate: Fate
    sentence: str = ""


class VoterDamage:
    """Corrupts voters of a quorum. Its methods block."""

    def __init__(self, quorum: Quorum) -> None:
        self._quorum = quorum

    def wait_noted(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Wait until every voter has recorded, outside its journal, that the journal's current
        content is synced. From then on, a truncated journal is detectable. Raises TimeoutError."""
        deadline = time.monotonic() + timeout_s
        for node in self._quorum.voters:
            vote = node.folder / "data/metadata/vote"
            before = decode_vote(vote.read_bytes(), "vote").journal_mark
            while decode_vote(vote.read_bytes(), "vote").journal_mark == before:
                if time.monotonic() >= deadline:
                    raise TimeoutError(
                        f"{node.name} did not advance its journal mark within {timeout_s:g} s"
                    )
                time.sleep(POLL_S)

    def inflict(self, damages: Mapping[str, Damage], chance: random.Random) -> dict[str, Outcome]:
        """Kill voters, corrupt one file of each, restart them, and return how each reacted.

        Afterwards all voters are running. A voter that refused to start gets its folder back as it
        was at the kill. Raises RuntimeError if a voter exits without a clear message, and
        TimeoutError if one neither starts nor exits.
        """
        nodes = [self._quorum.cluster.node(name) for name in damages]
        self._quorum.kill(*damages)
        said_before = {}
        for node in nodes:
            shutil.copytree(node.folder / "data", node.folder / "kept")
            damages[node.name].change(node.folder / "data" / damages[node.name].file, chance)
            said_before[node.name] = node.log_path.stat().st_size
        self._quorum.restart(*damages)
        # A voter can start, learn of its loss from the leader and exit, all between two probes.
        started = [
            node
            for node in nodes
            if self._starts(node) or _LOSS in _log_since(node, said_before[node.name])
        ]
        outcomes = {
            node.name: Outcome(Fate.REFUSED, _sentence(node, said_before[node.name], _REFUSAL))
            for node in nodes
            if node not in started
        }
        if len(outcomes) * 2 > len(self._quorum.voters):
            self.check_silent()
        for name in outcomes:
            self._give_back(self._quorum.cluster.node(name))
        for node in started:
            outcomes[node.name] = self._follow(node, said_before[node.name])
        self._quorum.wait_ready()
        for node in nodes:
            shutil.rmtree(node.folder / "kept")
        return outcomes

    def check_silent(self) -> None:
        """Raise RuntimeError if a voter that runs serves a barrier without a majority."""
        for node in self._quorum.voters:
            if not self._quorum.cluster.is_running(node.name):
                continue
            with grpc.insecure_channel(node.address) as channel:
                stub = controller_grpc.ControllerServiceStub(channel)
                try:
                    stub.ReadBarrier(controller.ReadBarrierRequest(), timeout=1.0)
                except grpc.RpcError:
                    continue
            raise RuntimeError(f"{node.name} serves without a majority")

    def _give_back(self, node: NodePlan) -> None:
        shutil.rmtree(node.folder / "data")
        shutil.copytree(node.folder / "kept", node.folder / "data")
        self._quorum.restart(node.name)

    def _starts(self, node: NodePlan) -> bool:
        """Return True once the voter is running, or False if it exits."""
        deadline = time.monotonic() + READY_TIMEOUT_S
        while self._quorum.cluster.is_running(node.name):
            if _describe(node) is not None or is_ready("127.0.0.1", node.admin_port):
                return self._stays(node)
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the corrupted {node.name} neither started nor exited")
            time.sleep(POLL_S)
        return False

    def _stays(self, node: NodePlan) -> bool:
        # The port opens a few milliseconds before the folder has been read, so wait until the voter
        # reports log entries.
        deadline = time.monotonic() + READY_TIMEOUT_S
        while self._quorum.cluster.is_running(node.name):
            answer = _describe(node)
            if answer is not None and answer.last_index > 0:
                return True
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the corrupted {node.name} did not finish starting")
            time.sleep(POLL_S)
        return False

    def _follow(self, node: NodePlan, said_before: int) -> Outcome:
        """Wait until a restarted voter has caught up with the current commit index, or has
        exited."""
        goal = max(
            answer.quorum.commit_index
            for answer in map(_describe, self._quorum.voters)
            if answer is not None
        )
        deadline = time.monotonic() + READY_TIMEOUT_S
        while time.monotonic() < deadline:
            if not self._quorum.cluster.is_running(node.name):
                sentence = _sentence(node, said_before, _LOSS)
                self._quorum.restart(node.name)
                return Outcome(Fate.TOLD, sentence)
            answer = _describe(node)
            if answer is not None and answer.quorum.commit_index >= goal:
                return Outcome(Fate.RECOVERED)
            time.sleep(POLL_S)
        raise TimeoutError(f"the corrupted {node.name} did not catch up to index {goal}")


def _describe(node: NodePlan) -> controller.DescribeQuorumResponse | None:
    with grpc.insecure_channel(node.address) as channel:
        try:
            answer: controller.DescribeQuorumResponse = controller_grpc.ControllerServiceStub(
                channel
            ).DescribeQuorum(controller.DescribeQuorumRequest(), timeout=1.0)
        except grpc.RpcError:
            return None
        return answer


def _log_since(node: NodePlan, position: int) -> str:
    return node.log_path.read_bytes()[position:].decode(errors="replace")


def _sentence(node: NodePlan, said_before: int, needed: str) -> str:
    """Return the log line that explains why a voter exited. Raises RuntimeError if there is
    none."""
    said = _log_since(node, said_before)
    before, _, _ = said.partition(needed)
    sentence = next((line for line in said.splitlines() if needed in line), "")
    named = str(node.folder / "data") in sentence or needed == _LOSS
    if not sentence or not named or "Traceback" in before:
        raise RuntimeError(f"{node.name} exited without a clear message:\n{said[-3000:]}")
    return sentence
