"""Runs one pod: its init containers in order, then its containers with probes, then termination."""

import asyncio
import dataclasses
import math
import signal
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from millstream_server.local_cluster.process import NodeProcess
from tests.cluster.kubelet.cgroup import Cgroup
from tests.cluster.kubelet.image import Image
from tests.cluster.kubelet.manifests import Container, Pod, Probe
from tests.cluster.kubelet.probes import ProbeCount, ask
from tests.cluster.kubelet.sandbox import Network, Sandbox
from tests.cluster.process_status import catches

_POLL_S = 0.05
_BACK_OFF_S = 10.0
# A terminating pod still receives connections for this long, because proxies are notified late.
_ROUTED_S = 1.0
_LOG_LINES = 15


@dataclass(frozen=True)
class Ended:
    """A container that exited, or was killed after a failed probe, while its pod should keep
    running."""

    pod: str
    container: str
    reason: str
    log: str

    def __str__(self) -> str:
        return f"{self.pod}/{self.container} {self.reason}:\n{self.log}"


class RunningPod:
    """A pod from creation to termination. If ``restarts`` is true, containers that exit are
    restarted."""

    def __init__(
        self,
        pod: Pod,
        network: Network,
        image: Image,
        *,
        containers_of: Callable[[Pod, str, str], list[Container]],
        folder_of: Callable[[Pod, str], Path],
        on_end: Callable[[Ended], None],
        restarts: bool = True,
    ) -> None:
        self.pod = pod
        self.terminating = False
        self.is_gone = False
        self._commands = 0
        self._network = network
        self._image = image
        self._containers_of = containers_of
        self._on_end = on_end
        self._restarts = restarts
        self._mounts = {name: folder_of(pod, name) for name in pod.volumes}
        self.sandbox: Sandbox = network.open(pod)
        self._ready: dict[str, bool] = {}
        self._routed_until_s = 0.0
        self._processes: dict[str, NodeProcess] = {}
        self._life = asyncio.create_task(self._live())

    @property
    def address(self) -> str:
        """The pod's IP address."""
        return self.sandbox.address

    @property
    def is_ready(self) -> bool:
        """True if the readiness probes report all containers as ready."""
        return not self.terminating and bool(self._ready) and all(self._ready.values())

    @property
    def exit_code(self) -> int | None:
        """The exit code of the pod's only container, or None if it has not exited."""
        [process] = self._processes.values()
        return process.exit_code

    @property
    def is_routed(self) -> bool:
        """True if Services send connections to it."""
        return self.is_ready or time.monotonic() < self._routed_until_s

    def log(self, container: str) -> str:
        """The output of a container so far."""
        path = self.sandbox.folder / f"{container}.log"
        return path.read_text(errors="replace") if path.exists() else ""

    async def takes_signals(self, container: str) -> None:
        """Wait until a container's program handles SIGTERM, which is long before it is ready. A
        process with PID 1 ignores the signal unless it has a handler."""
        while True:
            process = self._processes.get(container)
            if process is not None and any(
                catches(pid, signal.SIGTERM) for pid in _with_children(process.pid)
            ):
                return
            await asyncio.sleep(_POLL_S)

    async def completed(self) -> int | None:
        """Wait for a pod that exits by itself, and return its exit code."""
        await self._life
        return self.exit_code

    async def execute(self, *command: str) -> tuple[int | None, str]:
        """Run a command with the files and variables of the pod's container, as ``kubectl exec``
        does. Returns its exit code and its output."""
        [container] = self._started_containers()
        self._commands += 1
        name = f"command-{self._commands}"
        process = self._start(dataclasses.replace(container, name=name), command)
        try:
            await _ended(process, math.inf)
        finally:
            process.kill()
        return process.exit_code, self.log(name)

    async def delete(self) -> bool:
        """Terminate the pod as a deletion does. Returns False if containers had to be killed."""
        if self.is_ready:
            self._routed_until_s = time.monotonic() + _ROUTED_S
        self.terminating = True
        self._life.cancel()
        await asyncio.gather(self._life, return_exceptions=True)
        deadline_s = time.monotonic() + self.pod.grace_s
        for container in self._started_containers():
            if container.pre_stop:
                await self._pre_stop(container, deadline_s)
        for process in self._processes.values():
            process.terminate()
        in_time = [await _ended(process, deadline_s) for process in self._processes.values()]
        self.kill()
        return all(in_time)

    def kill(self) -> None:
        """Kill the pod immediately, as a machine failure would."""
        self.terminating = self.is_gone = True
        self._life.cancel()
        for process in self._processes.values():
            process.kill()
        self.sandbox.close()

    async def _live(self) -> None:
        for container in self._containers("initContainers"):
            while await self._run(container) != 0:
                self._report(container, "did not succeed")
                await asyncio.sleep(_BACK_OFF_S)
            del self._processes[container.name]
        containers = self._containers("containers")
        self._ready = dict.fromkeys((each.name for each in containers), False)
        await asyncio.gather(*(self._keep_running(each) for each in containers))

    def _containers(self, kind: str) -> list[Container]:
        return self._containers_of(self.pod, kind, self.address)

    def _started_containers(self) -> list[Container]:
        return [each for each in self._containers("containers") if each.name in self._processes]

    async def _keep_running(self, container: Container) -> None:
        while True:
            watching = asyncio.create_task(self._watch(container))
            try:
                code = await self._run(container)
            finally:
                watching.cancel()
                self._ready[container.name] = False
            if not self._restarts:
                return
            self._report(container, f"ended with {code}")
            await asyncio.sleep(_BACK_OFF_S)

    async def _run(self, container: Container) -> int | None:
        """Run a container until it exits. At its memory limit, all its processes are killed."""
        cgroup = None
        if container.memory_limit_bytes:
            cgroup = Cgroup(self.sandbox.cgroup_folder(container), container.memory_limit_bytes)
        process = self._start(
            container, self._image.command(container.command, container.arguments)
        )
        self._processes[container.name] = process
        while not await _ended(process, time.monotonic() + _POLL_S):
            if cgroup and process.pid and cgroup.is_exceeded(process.pid):
                self._condemn(container, "was killed at its memory limit")
        return process.exit_code

    def _start(self, container: Container, command: tuple[str, ...]) -> NodeProcess:
        environment = {**self._image.environment, **container.environment}
        whole = dataclasses.replace(container, environment=environment)
        return self._network.start(self.sandbox, whole, command, self._mounts)

    async def _pre_stop(self, container: Container, deadline_s: float) -> None:
        hook = self._start(
            dataclasses.replace(container, name=f"{container.name}-pre-stop"), container.pre_stop
        )
        await _ended(hook, deadline_s)
        hook.kill()

    async def _watch(self, container: Container) -> None:
        """Probe a running container: first with the startup probe, then with the other probes."""
        startup = container.probes.get("startupProbe")
        if startup is not None:
            async for passing in self._results(startup):
                if passing:
                    break
                if passing is False:
                    self._condemn(container, "did not start in time")
                    return
        await asyncio.gather(self._watch_readiness(container), self._watch_liveness(container))

    async def _watch_readiness(self, container: Container) -> None:
        probe = container.probes.get("readinessProbe")
        if probe is None:
            self._ready[container.name] = True
            return
        async for passing in self._results(probe):
            self._ready[container.name] = passing is True

    async def _watch_liveness(self, container: Container) -> None:
        probe = container.probes.get("livenessProbe")
        if probe is None:
            return
        async for passing in self._results(probe):
            if passing is False:
                self._condemn(container, "did not answer its liveness probe")
                return

    async def _results(self, probe: Probe) -> AsyncIterator[bool | None]:
        """Yield the state of a probe after each attempt, or None while it is undecided."""
        counts = ProbeCount(probe)
        await asyncio.sleep(probe.delay_s)
        while True:
            yield counts.note(await ask(probe, self.address))
            await asyncio.sleep(probe.period_s)

    def _condemn(self, container: Container, reason: str) -> None:
        self._report(container, reason)
        self._processes[container.name].kill()

    def _report(self, container: Container, reason: str) -> None:
        lines = self.log(container.name).splitlines()[-_LOG_LINES:]
        self._on_end(Ended(self.pod.name, container.name, reason, "\n".join(lines)))


def _with_children(pid: int | None) -> list[int]:
    """A process and its descendants."""
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return []
    return [int(each) for each in (str(pid), *children)]


async def _ended(process: NodeProcess, deadline_s: float) -> bool:
    """Wait for a process to exit. Returns False on a timeout."""
    while time.monotonic() < deadline_s:
        if not process.is_running:
            return True
        await asyncio.sleep(_POLL_S)
    return not process.is_running


def whole_log(pods: Mapping[str, RunningPod]) -> str:
    """The last output lines of every pod, for diagnosing a failure."""
    return "\n".join(
        f"--- {name} ({pod.address}, {'ready' if pod.is_ready else 'not ready'})\n"
        + "\n".join(pod.log("millstream").splitlines()[-_LOG_LINES:])
        for name, pod in pods.items()
    )
