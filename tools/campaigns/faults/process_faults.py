"""Process faults: kills, shutdowns, pauses and resource limits (F1-F3, F9, F12, F21, F24,
F25)."""

import contextlib
import os
import resource
import signal
import time
from abc import abstractmethod
from pathlib import Path
from random import Random

from tests.cluster.process_status import descendants, is_asleep
from tools.campaigns.faults import scrapes
from tools.campaigns.faults.fault import Fault, NotPossibleNow
from tools.campaigns.faults.sealed_files import partitions_in_progress
from tools.campaigns.faults.world import FSYNC, LeaderLoss, World

_ROLES = ("broker", "metadata", "coordinator")
_OPEN_FILES = resource.RLIMIT_NOFILE
_FILE_SIZE = resource.RLIMIT_FSIZE


class Kill(Fault):
    """F1: kill -9 of one node, a leader, the controller, a minority or everything."""

    def begin(self) -> tuple[str, float]:
        """Kill the nodes for 0 to 20 s."""
        kinds = ("one", "leader", "leader", "leader", "controller", "minority", "brokers", "all")
        kind = self.random.choice(kinds)
        self._names = self._chosen(kind)
        self.hold(*self._names)
        self.world.counts[f"kill-{kind}"] += 1
        self._loss: LeaderLoss | None = None
        longest_s = 20.0
        if kind in ("brokers", "all"):
            self._loss = self.world.kill_together(f"{kind} killed", self._names)
            # Restart them soon, because no broker is serving in the meantime.
            longest_s = 4.0
        else:
            for name in self._names:
                self.world.kill(name)
        return f"kill -9 of {kind}: {', '.join(self._names)}", self.random.uniform(0, longest_s)

    def _chosen(self, kind: str) -> list[str]:
        world = self.world
        if kind == "brokers":
            return world.free("broker")
        if kind == "all":
            return world.free()
        if kind == "minority":
            return [self.choose("metadata"), self.choose("broker")]
        if kind == "one":
            return [self.choose()]
        name = world.controller() if kind == "controller" else world.leader(self._key())
        if name is None or name not in world.free():
            raise NotPossibleNow(f"no {kind} is free")
        return [name]

    def _key(self) -> tuple[str, int]:
        return self.world.any_key(self.random)

    def heal(self) -> bool:
        """Restart the nodes."""
        if self._loss is not None:
            self._loss.restarted_ns = time.monotonic_ns()
        for name in self._names:
            self.world.restart(name)
            self.world.release(name)
        return True


class KillWorkers(Fault):
    """F21: kill -9 of a broker's worker processes while they seal, merge or read sealed files."""

    def begin(self) -> tuple[str, float]:
        """Wait for the broker's workers to be busy."""
        self._name = self.choose("broker")
        self.hold(self._name)
        self._until_s = time.monotonic() + self.random.uniform(3, 8)
        return f"kill -9 of the workers of {self._name}", 0.0

    def heal(self) -> bool:
        """Kill the workers once one is busy, or the time is up. The broker replaces them."""
        world = self.world
        with contextlib.suppress(OSError):  # A process has exited.
            pids = (
                descendants(world.pid(self._name)) if world.cluster.is_running(self._name) else []
            )
            if all(map(is_asleep, pids)) and time.monotonic() < self._until_s and not world.ending:
                return False
            # The first process is the workers' parent, which survives half of these faults.
            for pid in reversed(pids[self.random.randrange(2) :]):
                os.kill(pid, signal.SIGKILL)
                world.counts["workers-killed"] += 1
        world.release(self._name)
        return True


class KillDuringOperation(Fault):
    """F24: kill -9 of a node just after a separate backup or an erasure has begun."""

    def begin(self) -> tuple[str, float]:
        """Wait up to 15 s for the operation."""
        self._name = self.choose(self.random.choice(("broker", "broker", *_ROLES)))
        self.hold(self._name)
        self._counter = self.random.choice(("backups-begun", "erasures-begun"))
        self._before = self.world.counts[self._counter]
        self._delay_s = self.random.expovariate(2)
        self._due_s = time.monotonic() + 15
        return f"kill -9 of {self._name} once {self._counter} rises", 0.0

    def heal(self) -> bool:
        """Kill the node when it is time, and restart it at once."""
        world, now_s = self.world, time.monotonic()
        if world.counts[self._counter] > self._before:
            self._due_s = min(self._due_s, now_s + self._delay_s)
        if now_s < self._due_s and not world.ending:
            return False
        world.kill_together("restarted", [self._name])
        world.restart(self._name)
        world.release(self._name)
        return True


class KillDuringCopy(Fault):
    """F25: kill -9 of a follower or its leader while the follower writes a sealed segment."""

    def begin(self) -> tuple[str, float]:
        """Wait up to 15 s for a copy."""
        self._name = self.choose("broker")
        self.hold(self._name)
        self._until_s = time.monotonic() + 15
        return f"kill -9 of {self._name} or its leader during a copy", 0.0

    def heal(self) -> bool:
        """Interrupt a copy, if one is in progress."""
        world = self.world
        is_over = world.ending or time.monotonic() > self._until_s
        if not (is_over or interrupt_copy(world, self._name, self.random, "copies")):
            return False
        world.release(self._name)
        return True


def interrupt_copy(world: World, follower: str, random: Random, counter: str) -> bool:
    """If a held broker is copying a segment, kill and restart it or the partition's leader, and
    return True."""
    keys = partitions_in_progress(world, follower)
    if not keys:
        return False
    # The copy would otherwise finish while its leader is looked up.
    world.signal(follower, signal.SIGSTOP)
    others = [node for node in world.cluster.plan.with_role("broker") if node.name != follower]
    leads = scrapes.leads(others, scrapes.PATIENT_S)
    leaders = {leads[key].leader for key in keys if key in leads}
    if leaders:
        victim = random.choice([follower, *sorted(leaders.intersection(world.free()))])
        world.cluster.kill(victim)
        world.restart(victim)
        world.counts[f"{counter}-{'follower' if victim == follower else 'leader'}-killed"] += 1
    world.signal(follower, signal.SIGCONT)
    return bool(leaders)


class KillAll(Fault):
    """F1, with no other fault active: kills all nodes, to measure how long writes are unavailable
    after a cold start."""

    def begin(self) -> tuple[str, float]:
        """Kill all nodes, to be restarted immediately."""
        if not self.world.well:
            raise NotPossibleNow("the cluster is not healthy, or another fault is active")
        self._names = self.world.nodes()
        self.hold(*self._names)
        self._loss = self.world.kill_together("all killed", self._names)
        return "kill -9 of all", 0.0

    def heal(self) -> bool:
        """Restart the nodes, and return whether all are ready."""
        if self._loss.restarted_ns is None:
            self._loss.restarted_ns = time.monotonic_ns()
        for name in self._names:
            self.world.restart(name)
        if not all(map(self.world.is_ready, self._names)):
            return False
        for name in self._names:
            self.world.release(name)
        return True


class KillLeader(Fault):
    """F1, with no other fault active: kills a leader, to measure how long its partitions are
    unavailable for writes."""

    def begin(self) -> tuple[str, float]:
        """Kill the leader for 3 s."""
        world = self.world
        leader = world.leader(world.any_key(self.random))
        if leader is None or not world.well:
            raise NotPossibleNow("the cluster is not healthy, or another fault is active")
        self._name = leader
        self.hold(leader)
        world.kill(leader)
        return f"kill -9 of a leader: {leader}", 3.0

    def heal(self) -> bool:
        """Restart the broker, and return whether it is ready."""
        self.world.restart(self._name)
        if not self.world.is_ready(self._name):
            return False
        self.world.release(self._name)
        return True


class Rolling(Fault):
    """F2: SIGTERM to the nodes of a role, one after the other."""

    def begin(self) -> tuple[str, float]:
        """Choose the nodes. ``heal`` restarts each one only after the previous one is ready."""
        role = self.random.choice(_ROLES)
        self._left = self.world.free(role)
        if not self._left:
            raise NotPossibleNow(f"no {role} is free")
        if self.random.random() < 0.5:
            self._left = self._left[:1]
        self.hold(*self._left)
        self._now, self._ending = "", False
        return f"SIGTERM, one after the other: {', '.join(self._left)}", 0.0

    def heal(self) -> bool:
        """Advance the rolling restart, and return whether it has finished."""
        world = self.world
        if self._now:
            if not world.cluster.is_running(self._now) and self._ending:
                world.restart(self._now)
                self._ending = False
                return False
            if self._ending or not world.is_ready(self._now):
                return False
            world.release(self._now)
            self._now = ""
        if not self._left:
            return True
        self._now = self._left.pop(0)
        self._ending = True
        world.signal(self._now, signal.SIGTERM)
        return False


class Pause(Fault):
    """F3: SIGSTOP for 0.1 to 20 s."""

    def begin(self) -> tuple[str, float]:
        """Pause a random node, with a bias towards partition leaders."""
        leader = self.world.leader(self.world.any_key(self.random))
        wanted = leader if self.random.random() < 0.5 else None
        self._name = wanted if wanted in self.world.free() and wanted else self.choose()
        self.hold(self._name)
        self.world.signal(self._name, signal.SIGSTOP)
        return f"SIGSTOP of {self._name}", self.random.choice((0.1, 1.0, 4.0, 8.0, 20.0))

    def heal(self) -> bool:
        """SIGCONT."""
        self.world.signal(self._name, signal.SIGCONT)
        self.world.release(self._name)
        return True


class _Limit(Fault):
    """A fault that lowers a resource limit of a running broker."""

    kind = _OPEN_FILES

    def begin(self) -> tuple[str, float]:
        """Lower the limit."""
        self._name = self.choose("broker")
        if not self.world.is_ready(self._name):
            raise NotPossibleNow(f"{self._name} is still starting")
        self._pid = self.world.pid(self._name)
        self.hold(self._name)
        limit = self.limit(self._pid)
        self._before = resource.prlimit(self._pid, self.kind)
        resource.prlimit(self._pid, self.kind, (limit, self._before[1]))
        return f"{type(self).__name__} of {self._name}: {limit}", self.random.uniform(3, 12)

    @abstractmethod
    def limit(self, pid: int) -> int:
        """Return the new limit."""

    def heal(self) -> bool:
        """Restore the limit, and restart the broker if its log directory is offline."""
        if self.world.cluster.is_running(self._name):
            resource.prlimit(self._pid, self.kind, self._before)
            for pid in descendants(self._pid):  # A new worker has inherited the lower limit.
                with contextlib.suppress(ProcessLookupError):
                    resource.prlimit(pid, self.kind, self._before)
        return self.world.mend(self._name)


class OpenFiles(_Limit):
    """F9: causes EMFILE with a limit just above the open file descriptors."""

    def limit(self, pid: int) -> int:
        """Return the highest open descriptor plus two."""
        numbers = [int(name) for name in os.listdir(f"/proc/{pid}/fd")]
        return max(numbers) + 2


class FileSize(_Limit):
    """F12: EFBIG, and short writes before it."""

    kind = _FILE_SIZE

    def limit(self, pid: int) -> int:
        """Return slightly more than the size of the largest open segment of the busiest topic."""
        ids = self.world.ids
        sizes = [0]
        for number in os.listdir(f"/proc/{pid}/fd"):
            path = Path(f"/proc/{pid}/fd/{number}")
            try:
                target = os.readlink(path)
                if target.endswith(".log") and ids[FSYNC].hex() in target:
                    sizes.append(path.stat().st_size)
            except OSError:
                continue
        return max(sizes) + self.random.randrange(1, 4096)
