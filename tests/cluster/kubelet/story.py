"""The lifecycle of a cluster in Kubernetes, from its first start to rescheduled pods."""

import asyncio
import dataclasses
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from tests.checker.history import Outcome
from tests.checker.judge import judge
from tests.cluster.kubelet.applications import application, python
from tests.cluster.kubelet.certificates import Certificates
from tests.cluster.kubelet.kubelet import Kubelet
from tests.cluster.kubelet.manifests import Pod, StatefulSet
from tests.cluster.kubelet.volumes import Volumes
from tools.campaigns.faults.notes import read_notes

TOPIC, PARTITIONS = "orders", 6
TLS_SECRET = "millstream-tls"
_PORT = 9092
_PATIENCE_S = 120.0
_WRITES = {"acks": "all", "rate": "200", "patience": "20000"}


class StoryError(Exception):
    """The cluster violated one of its guarantees."""


class Story:
    """Runs the scenario step by step. A step that fails raises an error."""

    def __init__(
        self,
        kubelet: Kubelet,
        volumes: Volumes,
        folder: Path,
        servers: str,
        certificates: Certificates | None,
    ) -> None:
        """``certificates`` is None for a plaintext cluster."""
        self._kubelet = kubelet
        self._volumes = volumes
        self._certificates = certificates
        self._notes = folder / "notes"
        self._notes.mkdir()
        self._servers = servers
        # A properties file with the clients' settings other than the address. Empty if there are
        # none.
        self._properties = str(certificates.properties) if certificates else ""
        self._sets = kubelet.manifests.sets
        self._jobs = 0
        self._begun_s = time.monotonic()

    async def play(self) -> Mapping[str, Any]:
        """Run all steps, and return the measurements of the load."""
        await self.start_one_after_another()
        await self.run_job("topic", "create", TOPIC, "-p", str(PARTITIONS))
        self.start_clients()
        await self.wait_for_acknowledgements(200)
        await self.roll_out()
        await self.move_a_broker()
        if self._certificates is not None:
            await self.renew_certificates(self._certificates)
        await self.wait_for_acknowledgements(1000)
        return await self.judge_clients()

    async def start_one_after_another(self) -> None:
        """Start the cluster, and delete one pod as soon as it runs. Images are pulled and volumes
        are attached at different speeds, so the last pod of every workload starts after the others
        have formed a cluster."""
        hasty = self._kubelet.create(self._sets[0].pods()[0])
        await hasty.takes_signals("millstream")
        if not await hasty.delete():
            raise StoryError(f"{hasty.pod.name} was deleted while it started, and did not end")
        for part in (slice(-1), slice(-1, None)):
            await asyncio.gather(*(self._start(each, each.pods()[part]) for each in self._sets))
            self._say(f"{len(self._kubelet.pods)} pods are ready")

    async def _start(self, workload: StatefulSet, pods: Sequence[Pod]) -> None:
        """Create pods in the order that the workload's policy demands, until all are ready."""
        for pod in pods:
            self._kubelet.create(pod)
            if not workload.parallel:
                await self._kubelet.wait_ready([pod.name], _PATIENCE_S)
        await self._kubelet.wait_ready([pod.name for pod in pods], _PATIENCE_S)

    async def run_job(self, *words: str) -> None:
        """Run a ``millstream`` command in the same namespace."""
        self._jobs += 1
        environment = {"MILLSTREAM_BOOTSTRAP_SERVERS": self._servers}
        if self._properties:
            environment["MILLSTREAM_CONFIG"] = self._properties
        pod = application(
            f"job-{self._jobs}", ["millstream", *words, "--timeout", "60s"], environment
        )
        job = self._kubelet.create(pod, restarts=False)
        if await job.completed():
            raise StoryError(f"millstream {' '.join(words)}: {job.log('application')}")
        self._say(f"millstream {' '.join(words)}")

    def start_clients(self) -> None:
        """Start a writer, two members of a group, and a client that changes the metadata."""
        self._start_client("writer", "writer", **_WRITES)
        for name in ("member-1", "member-2"):
            self._start_client(name, "member", group="readers")
        words = [TOPIC, self._servers, *filter(None, [self._properties])]
        command = python("tests.cluster.kubelet.administrator", *words)
        self._kubelet.create(application("administrator", command, {}), restarts=False)

    async def wait_for_acknowledgements(self, more: int) -> None:
        """Wait until the writer has received this many more responses."""
        wanted = self._acknowledged() + more
        deadline_s = time.monotonic() + _PATIENCE_S
        while self._acknowledged() < wanted:
            if time.monotonic() > deadline_s:
                raise StoryError(f"writes are not acknowledged: {self._kubelet.report()}")
            await asyncio.sleep(0.5)

    async def roll_out(self) -> None:
        """Roll out a changed template to all workloads at once, as ``kubectl apply`` does."""
        late = await asyncio.gather(
            *(self._kubelet.roll_out(_changed(each), _PATIENCE_S) for each in self._sets)
        )
        self._say("all pods are replaced")
        if any(late):
            raise StoryError(f"killed after their grace period: {late}")

    async def move_a_broker(self) -> None:
        """Simulate the loss of a pod's machine. The pod returns with another address, and leads
        again."""
        [workload] = [each for each in self._sets if each.name.endswith("-broker")]
        broker = workload.pod(0)
        self._kubelet.pods[broker.name].kill()
        self._kubelet.create(broker)
        await self._kubelet.wait_ready([broker.name], _PATIENCE_S)
        self._say(f"{broker.name} is back from a lost machine")
        await self.run_job("partition", "elect", "--all")

    async def renew_certificates(self, certificates: Certificates) -> None:
        """Change the Secret without restarting the pods. Each pod must present its new
        certificate."""
        secret = certificates.issue_secret()
        self._volumes.renew(TLS_SECRET, secret)
        deadline_s = time.monotonic() + _PATIENCE_S
        for pod in (pod for each in self._sets for pod in each.pods()):
            address, renewed = self._kubelet.pods[pod.name].address, secret[f"{pod.name}.crt"]
            while (await certificates.served_at(address, _PORT)).encode() not in renewed:
                if time.monotonic() > deadline_s:
                    raise StoryError(f"{pod.name} still shows its former certificate")
                await asyncio.sleep(0.5)
        self._say("all certificates are renewed")

    async def judge_clients(self) -> Mapping[str, Any]:
        """Stop the clients, read all records again, and compare them with the written records."""
        for name in ("administrator", "writer", "member-1", "member-2"):
            client = self._kubelet.pods[name]
            if not await client.delete() or client.exit_code:
                raise StoryError(f"{name} did not end well: {client.log('application')}")
        self._start_client("final", "final")
        final = self._kubelet.pods["final"]
        if await final.completed():
            raise StoryError(f"not everything could be read: {final.log('application')}")
        history = read_notes(self._notes.glob("*.notes")).history
        anomalies = judge(history)
        if anomalies:
            raise StoryError(f"{len(anomalies)} anomalies: {[str(one) for one in anomalies[:10]]}")
        if self._kubelet.ended:
            raise StoryError(f"containers ended by themselves: {self._kubelet.report()}")
        outcomes = Counter(send.outcome for send in history.sends)
        if outcomes.keys() != {Outcome.OK}:
            raise StoryError(f"not all writes succeeded: {outcomes}")
        gap_s = _longest_gap([send.completed_at for send in history.sends])
        write_s = max(send.completed_at - send.invoked_at for send in history.sends)
        return {
            "acknowledged": outcomes[Outcome.OK],
            "ack_gap_ms_max": round(gap_s * 1000),
            "write_ms_max": round(write_s * 1000),
            "seconds": round(time.monotonic() - self._begun_s, 1),
        }

    def _start_client(self, name: str, role: str, **options: str) -> None:
        options["topics"] = f"{TOPIC}/{PARTITIONS}"
        if self._properties:
            options["properties"] = self._properties
        words = [str(self._notes), name, self._servers]
        words += [f"{key}={value}" for key, value in options.items()]
        command = python("tools.campaigns.faults.client", role, *words)
        self._kubelet.create(application(name, command, {}), restarts=False)

    def _acknowledged(self) -> int:
        return sum(
            line.startswith("a ")
            for path in self._notes.glob("writer*")
            for line in path.read_text().splitlines()
        )

    def _say(self, text: str) -> None:
        print(f"{time.monotonic() - self._begun_s:6.1f} s  {text}", flush=True)


def _changed(workload: StatefulSet) -> StatefulSet:
    """Return the workload with a template of another revision."""
    metadata = workload.template["metadata"]
    changed = {**metadata, "annotations": {**metadata.get("annotations", {}), "revision": "2"}}
    return dataclasses.replace(workload, template={**workload.template, "metadata": changed})


def _longest_gap(times: list[float]) -> float:
    return max((after - at for at, after in pairwise(sorted(times))), default=0.0)
