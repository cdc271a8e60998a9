"""``make bench NAME=raft``: benchmarks a metadata quorum of three voter processes.

It measures idle CPU, commit latency and throughput, and the gap in commits when the leader is
killed (ROUNDS times). With an image of PARTITIONS partitions, it also measures how long it takes to
write a snapshot, load it and catch up a follower, and how long this stalls the Raft thread.

``ONLY=starved`` instead pauses each voter for 95% of STARVED_SECONDS, as a starved machine does. It
counts the terms and the commits, and then measures the gap when the leader is killed.

``ONLY=schemas`` measures the CPU time of commits, snapshots, startup and image transfers: without
schemas, with 10,000 varied ones, and with a full registry of 32 MiB.
"""

import asyncio
import json
import os
import random
import signal
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.session.followed_image import FollowedImage
from millstream_server.cluster.session.image_follower import ImageFollower
from millstream_server.cluster.session.known_history import KnownHistory
from millstream_server.cluster.session.metadata_channels import MetadataChannels
from millstream_server.local_cluster import ReservedPorts
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.monitoring.logging_setup import configure_logging
from tests.cluster.process_status import cpu_seconds, rss_megabytes
from tests.repository import ROOT
from tests.waiting import until
from tools.benchmarks.raft.voter import CLUSTER_ID
from tools.figures import integer, print_result, progress

_PARTITIONS_PER_TOPIC = 1_000
_BROKERS = 3
_FENCED = 101
_WINDOWS = ((1, 500), (100, 20_000))
# A starved voter runs for this long between pauses, whose lengths are exponentially distributed.
_SLICE_S = 0.03
_PAUSE_S_MEAN = 0.6
_SCHEMA_COUNTS = (0, 10_000, 1_000_000)
_REGISTRY_BYTES = 32 * 1024 * 1024
_COMMITS = 1_000


class Died(Exception):
    """The voter's process is gone."""


class Refused(Exception):
    """The request failed on the voter, or its outcome is unknown."""


class VoterProcess:
    """A voter process, controlled through its stdin and stdout."""

    def __init__(self, folder: Path, node_id: int, addresses: list[str]) -> None:
        self.node_id = node_id
        self._arguments = [str(folder / str(node_id)), str(node_id), ",".join(addresses)]
        self._process: asyncio.subprocess.Process | None = None
        self._asking = asyncio.Lock()

    @property
    def pid(self) -> int:
        """Process id. Raises Died before the first start."""
        if self._process is None:
            raise Died
        return self._process.pid

    async def start(self) -> None:
        """Start the voter. It exits with this process, because its stdin is then closed."""
        self._process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "tools.benchmarks.raft.voter",
            *self._arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            cwd=ROOT,
        )

    async def ask(self, what: str, **arguments: Any) -> dict[str, Any]:
        """Call a method of the voter, and return its response. Raises Died, or Refused with the
        service's error."""
        process = self._process
        if process is None or process.stdin is None or process.stdout is None:
            raise Died
        async with self._asking:  # Responses have no id, so only one request may be in flight.
            if process.returncode is not None or process.stdin.is_closing():
                raise Died
            try:
                process.stdin.write(json.dumps({"do": what, **arguments}).encode() + b"\n")
                line = await process.stdout.readline()
            except BrokenPipeError, ConnectionResetError:
                raise Died from None
        if not line:
            raise Died
        answer = dict(json.loads(line))
        if "error" in answer:
            raise Refused(answer["error"])
        return answer

    async def kill(self) -> None:
        """kill -9, and wait until it is gone."""
        if self._process is not None and self._process.returncode is None:
            self._process.kill()
            await self._process.wait()


class Quorum:
    """Three voters."""

    def __init__(self, folder: Path) -> None:
        self._ports = ReservedPorts()
        self.addresses = [f"127.0.0.1:{port}" for port in self._ports.take_all([0] * 3)]
        self.refusals = 0
        self.voters = [VoterProcess(folder, node, self.addresses) for node in (1, 2, 3)]

    async def start(self) -> None:
        """Start all voters."""
        for voter in self.voters:
            await voter.start()

    async def stop(self) -> None:
        """Kill all voters."""
        for voter in self.voters:
            await voter.kill()
        self._ports.close()

    async def leader(self) -> VoterProcess:
        """Wait for an active controller, and return it."""
        while True:
            for voter in self.voters:
                if (await voter.ask("status"))["active"]:
                    return voter
            await asyncio.sleep(0.02)

    async def at_leader(self, what: str, **arguments: Any) -> dict[str, Any]:
        """Call a method of the leader, and retry on the next leader if it is deposed."""
        while True:
            try:
                return await (await self.leader()).ask(what, **arguments)
            except Refused as refusal:
                self.refusals += 1
                progress(f"{what}: {refusal}")

    async def until_followed(self, restarted: VoterProcess) -> None:
        """Wait until a restarted voter has caught up with the leader's current applied index."""
        wanted = (await (await self.leader()).ask("status"))["applied"]

        async def has_caught_up() -> bool:
            return (await restarted.ask("status"))["applied"] >= wanted

        await until(has_caught_up, pause_s=0.02, timeout_s=None)

    async def until_equal(self) -> dict[str, Any]:
        """Wait until all voters have the same applied index, and return the leader's status."""
        while True:
            leader = await (await self.leader()).ask("status")
            every = [await voter.ask("status") for voter in self.voters]
            if {status["applied"] for status in every} == {leader["applied"]}:
                return leader
            await asyncio.sleep(0.02)


async def measure_idle(quorum: Quorum, seconds: int) -> dict[str, Any]:
    """CPU of each voter, percent of one core."""
    leader = await quorum.leader()
    await asyncio.sleep(2)
    began_s, before = time.monotonic(), [cpu_seconds(voter.pid) for voter in quorum.voters]
    await asyncio.sleep(seconds)
    passed_s = time.monotonic() - began_s
    percent = {
        voter.node_id: round(100 * (cpu_seconds(voter.pid) - cpu) / passed_s, 2)
        for voter, cpu in zip(quorum.voters, before, strict=True)
    }
    return {
        "leader": percent.pop(leader.node_id),
        "followers": list(percent.values()),
    }


class Writer:
    """Commits continuously on the current leader, and records the time of each commit."""

    def __init__(self, quorum: Quorum) -> None:
        self._quorum = quorum
        self.times_s: list[float] = []
        self._stopping = False
        self._committed = asyncio.Event()
        self._task = asyncio.create_task(self._write())

    async def _write(self) -> None:
        turn = 0
        while not self._stopping:
            voter = self._quorum.voters[turn % 3]
            try:
                await voter.ask("put")
            except Died, Refused:
                turn += 1
                await asyncio.sleep(0.005)
            else:
                self.times_s.append(time.monotonic())
                self._committed.set()

    async def past(self, moment_s: float, count: int) -> None:
        """Wait for ``count`` commits after ``moment_s``."""
        async with asyncio.timeout(30):
            while sum(time_s > moment_s for time_s in self.times_s[-count:]) < count:
                self._committed.clear()
                await self._committed.wait()

    async def stop(self) -> None:
        """Stop writing."""
        self._stopping = True
        await self._task


async def measure_gaps(quorum: Quorum, rounds: int) -> dict[str, Any]:
    """The longest pause between two commits around a kill of the leader, ``rounds`` times."""
    writer, gaps_ms = Writer(quorum), []
    try:
        for number in range(rounds):
            await writer.past(time.monotonic(), 50)
            await asyncio.sleep(random.uniform(0, 0.3))
            leader = await quorum.leader()
            killed_s = time.monotonic()
            await leader.kill()
            await writer.past(time.monotonic(), 20)
            near = [time_s for time_s in writer.times_s if time_s > killed_s - 0.5]
            gap_s = max(after - before for before, after in pairwise(near))
            gaps_ms.append(gap_s * 1000)
            progress(f"kill {number + 1}/{rounds}: no commits for {gap_s * 1000:.0f} ms")
            await leader.start()
            await quorum.until_followed(leader)
    finally:
        await writer.stop()
    gaps_ms.sort()
    return {
        "rounds": len(gaps_ms),
        "p50": round(gaps_ms[len(gaps_ms) // 2]),
        "p99": round(gaps_ms[min(len(gaps_ms) - 1, len(gaps_ms) * 99 // 100)]),
        "max": round(gaps_ms[-1]),
        "commits": len(writer.times_s),
    }


async def _starve(voter: VoterProcess, until_s: float) -> None:
    while time.monotonic() < until_s:
        os.kill(voter.pid, signal.SIGSTOP)
        try:
            await asyncio.sleep(random.expovariate(1 / _PAUSE_S_MEAN))
        finally:
            os.kill(voter.pid, signal.SIGCONT)
        await asyncio.sleep(_SLICE_S)


async def measure_starvation(quorum: Quorum, seconds: int) -> dict[str, Any]:
    """Count the terms and the commits while all voters are paused most of the time."""
    first_term = (await quorum.at_leader("status"))["term"]
    writer = Writer(quorum)
    began_s = time.monotonic()
    try:
        await asyncio.gather(*(_starve(voter, began_s + seconds) for voter in quorum.voters))
        times_s = [began_s, *writer.times_s, time.monotonic()]
    finally:
        await writer.stop()
    return {
        "seconds": seconds,
        "terms": (await quorum.at_leader("status"))["term"] - first_term,
        "commits": len(times_s) - 2,
        "gap_ms_max": round(1000 * max(after - before for before, after in pairwise(times_s))),
    }


class Watcher:
    """Follows the image over gRPC as any node does."""

    def __init__(self, quorum: Quorum) -> None:
        bootstrap = tuple(enumerate(quorum.addresses, 1))
        self.followed = FollowedImage(waiters_max=10)
        self._channels = MetadataChannels(bootstrap)
        identity = NodeIdentity(
            cluster_id=CLUSTER_ID,
            node_id=999,
            incarnation_id=bytes(16),
            host="127.0.0.1",
            port=1,
            rack="",
            roles=frozenset({"broker"}),
            version="1",
        )
        follower = ImageFollower(
            self.followed,
            self._channels,
            identity,
            KnownHistory(),
            ClusterConfig(),
            random.Random(1),
        )
        self._task = asyncio.create_task(follower.run())

    async def reach(self, version: int) -> float:
        """Wait until the image reaches a version, and return the milliseconds that this took."""
        began_s = time.monotonic()
        await self.followed.wait_for_version(version, 60_000)
        return round((time.monotonic() - began_s) * 1000, 1)

    async def stop(self) -> None:
        """Stop following the image."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        await self._channels.close()


async def measure_load(quorum: Quorum) -> tuple[dict[str, Any], dict[str, Any]]:
    """Measure how a restarted follower loads its own snapshot, and then how it installs the
    leader's snapshot after falling too far behind."""
    leader = await quorum.leader()
    follower = next(voter for voter in quorum.voters if voter is not leader)
    await follower.kill()
    term = (await leader.ask("status"))["term"]
    await follower.start()
    await quorum.until_equal()
    loaded = await follower.ask("status")
    loaded["elections"] = (await leader.ask("status"))["term"] - term
    await follower.kill()
    await leader.ask("fence", broker=_FENCED)
    before = await leader.ask("compact")
    await follower.start()
    await quorum.until_followed(follower)
    installed = await follower.ask("status")
    after = await leader.ask("status")
    return loaded, {**installed, "elections": after["term"] - before["term"]}


async def measure_image(quorum: Quorum, partitions: int) -> dict[str, Any]:
    """Measure snapshots, loading, catching up and fencing for an image of this many partitions."""
    topics = max(1, partitions // _PARTITIONS_PER_TOPIC)
    filled = await quorum.at_leader(
        "fill", brokers=_BROKERS, topics=topics, partitions=min(partitions, _PARTITIONS_PER_TOPIC)
    )
    await quorum.until_equal()
    progress(f"created {filled['partitions']} partitions")
    watcher = Watcher(quorum)
    caught_up_ms = await watcher.reach(filled["version"])
    for voter in quorum.voters:
        await voter.ask("status")  # Resets the maximum stall.
    fenced = await quorum.at_leader("fence", broker=_FENCED)
    told_ms = await watcher.reach(fenced["version"])
    unfenced = await quorum.at_leader("unfence", broker=_FENCED)
    await quorum.until_equal()
    snapshots = [await voter.ask("compact") for voter in quorum.voters]
    await watcher.stop()
    loaded, installed = await measure_load(quorum)
    return {
        "partitions": filled["partitions"],
        "fill_stall_ms": filled["stall_ms"],
        "snapshot_dump_ms": max(one["dump"] for one in snapshots),
        "snapshot_stall_ms": max(one["stall_ms"] for one in snapshots),
        "load_restore_ms": loaded["restore"],
        "load_start_ms": loaded["start"],
        "load_elections": loaded["elections"],
        "install_restore_ms": installed["restore"],
        "install_elections": installed["elections"],
        "watch_catch_up_ms": caught_up_ms,
        "fence_apply_ms": fenced["apply"],
        "fence_stall_ms": fenced["stall_ms"],
        "fence_seen_by_follower_ms": told_ms,
        "unfence_apply_ms": unfenced["apply"],
        "unfence_stall_ms": unfenced["stall_ms"],
        "leader_changes": quorum.refusals,
    }


async def measure_commits(quorum: Quorum) -> list[dict[str, Any]]:
    """Measure commits with different numbers of concurrent callers."""
    figures = []
    for window, count in _WINDOWS:
        figures.append(await quorum.at_leader("measure", window=window, count=count))
        progress(f"window {window}: {figures[-1]}")
    return figures


async def _cpu_ms(voter: VoterProcess, what: str, **arguments: Any) -> float:
    before = await voter.ask("status")
    await voter.ask(what, **arguments)
    return float((await voter.ask("status"))["cpu_ms"] - before["cpu_ms"])


async def measure_schemas(quorum: Quorum, count: int, partitions: int) -> dict[str, Any]:
    """Measure the costs of an image with up to ``count`` schemas."""
    await quorum.at_leader("await_version")
    topics = max(1, partitions // _PARTITIONS_PER_TOPIC)
    await quorum.at_leader(
        "fill", brokers=_BROKERS, topics=topics, partitions=min(partitions, _PARTITIONS_PER_TOPIC)
    )
    registry = await quorum.at_leader("add_schemas", count=count, size_bytes=_REGISTRY_BYTES)
    status = await quorum.until_equal()
    leader = await quorum.leader()
    commits_ms = await _cpu_ms(leader, "measure", window=1, count=_COMMITS)
    began_s = time.process_time()
    watcher = Watcher(quorum)
    await watcher.reach(status["version"])
    watch_ms = (time.process_time() - began_s) * 1000
    await watcher.stop()
    # Only the first snapshot after a change of the registry encodes it.
    await quorum.at_leader("add_schemas", count=min(count, 1), size_bytes=2 * _REGISTRY_BYTES)
    await quorum.until_equal()
    snapshots_ms = [await _cpu_ms(voter, "compact") for voter in quorum.voters]
    await quorum.at_leader("measure", window=1, count=10)
    await quorum.until_equal()
    unchanged_ms = [await _cpu_ms(voter, "compact") for voter in quorum.voters]
    loaded, installed = await measure_load(quorum)
    restarted = next(voter for voter in quorum.voters if voter is not leader)
    return {
        "schemas": registry["schemas"],
        "registry_mib": round(registry["bytes"] / 2**20, 1),
        "commit_cpu_us": round(1000 * commits_ms / _COMMITS),
        "snapshot_cpu_ms": round(min(snapshots_ms)),
        "next_snapshot_cpu_ms": round(min(unchanged_ms)),
        "receive_image_cpu_ms": round(watch_ms),
        "start_cpu_ms": round(loaded["cpu_ms"]),
        "start_and_install_cpu_ms": round(installed["cpu_ms"]),
        "restarted_voter_mb": round(rss_megabytes(restarted.pid)),
        "elections": (await quorum.at_leader("status"))["term"] - status["term"],
    }


@asynccontextmanager
async def _running_quorum() -> AsyncIterator[Quorum]:
    with tempfile.TemporaryDirectory(prefix="millstream-raft-bench-") as folder:
        quorum = Quorum(Path(folder))
        try:
            await quorum.start()
            yield quorum
        finally:
            await quorum.stop()


async def run_starved(rounds: int, seconds: int) -> dict[str, Any]:
    """Starve three voters, and kill the leader while their timeouts are still lengthened."""
    async with _running_quorum() as quorum:
        starved = await measure_starvation(quorum, seconds)
        progress(f"starved: {starved}")
        return {"starved": starved, "gap_ms": await measure_gaps(quorum, rounds)}


async def run_schemas(partitions: int) -> list[dict[str, Any]]:
    """Measure each size of the registry on a new quorum."""
    rows = []
    for count in _SCHEMA_COUNTS:
        async with _running_quorum() as quorum:
            rows.append(await measure_schemas(quorum, count, partitions))
        progress(str(rows[-1]))
    return rows


async def run(rounds: int, seconds: int, partitions: int) -> dict[str, Any]:
    """Run all other measurements in sequence on the same three voters."""
    async with _running_quorum() as quorum:
        idle = await measure_idle(quorum, seconds)
        progress(f"idle CPU percent: {idle}")
        commits = await measure_commits(quorum)
        gaps = await measure_gaps(quorum, rounds)
        image = await measure_image(quorum, partitions)
    return {
        "idle_cpu_percent": idle,
        "commit_ms": {
            f"window_{one['window']}": {"p50": one["p50_ms"], "p99": one["p99_ms"]}
            for one in commits
        },
        "commits_per_second": {
            f"window_{one['window']}": one["commits_per_second"] for one in commits
        },
        "leader_syncs": {f"window_{one['window']}": one["leader_syncs"] for one in commits},
        "gap_ms": gaps,
        "image": image,
    }


def main() -> int:
    rounds, seconds = integer("ROUNDS", 5), integer("SECONDS", 5)
    partitions = integer("PARTITIONS", 50_000)
    configure_logging("json", "warning")
    began_s = time.monotonic()
    only = os.environ.get("ONLY", "")
    if only == "schemas":
        print_result({"schemas": asyncio.run(run_schemas(integer("PARTITIONS", 1_000)))})
        return 0
    if only == "starved":
        result = asyncio.run(run_starved(rounds, integer("STARVED_SECONDS", 180)))
        exercised = result["starved"]["commits"]
    elif only:
        sys.exit(f"ONLY={only} is unknown; the choices are starved and schemas")
    else:
        result = asyncio.run(run(rounds, seconds, partitions))
        exercised = result["image"]["partitions"]
    print_result({**result, "seconds": round(time.monotonic() - began_s, 1)})
    return 0 if exercised and result["gap_ms"]["rounds"] == rounds else 1


if __name__ == "__main__":
    sys.exit(main())
