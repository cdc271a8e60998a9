"""The lifecycle of a cluster in Kubernetes, from its first start to rescheduled pods."""

import asyncio
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

from tests.checker.clients.notes import read_notes
from tests.checker.history import Outcome
from tests.checker.judge import judge
from tests.cluster.kubelet.applications import application, python
from tests.cluster.kubelet.certificates import Certificates
from tests.cluster.kubelet.kubelet import Kubelet
from tests.cluster.kubelet.manifests import Manifests, Pod
from tests.waiting import until

TOPIC, PARTITIONS = "orders", 6
# The value of num.partitions after the upgrade.
UPGRADED_PARTITIONS = 2
SHIPPER_PASSWORD = "the password of the declared user"
_KAFKA_TOPIC = "payments"
_PORT = 9092
_PATIENCE_S = 120.0
# How long a client waits for a failover, and for the only node to restart.
_FAILOVER_MS, _RESTART_MS = 20_000, 180_000


@dataclass(frozen=True)
class Entrance:
    """The bootstrap addresses of one listener. ``kafka`` is empty if there is no Kafka port."""

    grpc: str
    kafka: str
    outside: bool = False


class StoryError(Exception):
    """The cluster violated one of its guarantees."""


class Story:
    """Runs the scenario step by step. A step that fails raises an error."""

    def __init__(
        self,
        kubelet: Kubelet,
        folder: Path,
        entrances: Sequence[Entrance],
        certificates: Certificates | None,
        token: str,
    ) -> None:
        """The first of the ``entrances`` is inside Kubernetes. ``certificates`` is None for a
        plaintext cluster, and ``token`` is empty for a cluster without authentication."""
        self._kubelet = kubelet
        self._certificates = certificates
        self._notes = folder / "notes"
        self._notes.mkdir()
        self._entrances = entrances
        self._token = token
        # A properties file with the clients' settings other than the address.
        self._properties = folder / "client.properties"
        self._anonymous = folder / "anonymous.properties"
        tls = (
            f"security.protocol=SSL\nssl.ca.location={certificates.ca_file}\n"
            if certificates
            else ""
        )
        self._anonymous.write_text(tls)
        self._properties.write_text(tls + (f"token={token}\n" if token else ""))
        self._shipper = folder / "shipper.properties"
        login = f"username=shipper\npassword={SHIPPER_PASSWORD}\n" if token else ""
        self._shipper.write_text(tls + login)
        self._sets = kubelet.manifests.sets
        is_alone = sum(each.replicas for each in self._sets) == 1
        self._patience_ms = str(_RESTART_MS if is_alone else _FAILOVER_MS)
        self._jobs = 0
        self._begun_s = time.monotonic()

    async def play(self, upgraded: Manifests) -> Mapping[str, Any]:
        """Run all steps, and return the measurements of the load."""
        # Without --wait, Helm starts the Job before any node runs.
        await asyncio.gather(self.start_one_after_another(), self.provision("otlp-logs created"))
        await self.run_job("topic", "create", TOPIC, "-p", str(PARTITIONS))
        self.start_clients()
        await self.wait_for_acknowledgements(200)
        await self.upgrade(upgraded)
        await self.provision("otlp-logs is up to date")
        self.check_permissions()
        await self.move_a_broker()
        if self._certificates is not None:
            await self.renew_certificates(self._certificates)
        await self.use_each_listener()
        await self.wait_for_acknowledgements(1000)
        return await self.judge_clients()

    async def start_one_after_another(self) -> None:
        """Start the cluster, and delete one pod as soon as it runs. Images are pulled and volumes
        are attached at different speeds, so the voters wait for one of them, and the last pod of
        every other workload starts after the cluster has formed."""
        [voters] = [each for each in self._sets if each.name.endswith(("-metadata", "-node"))]
        hasty = self._kubelet.create(voters.pod(0))
        await hasty.takes_signals("millstream")
        if not await hasty.delete():
            raise StoryError(f"{hasty.pod.name} was deleted while it started, and did not end")
        self._kubelet.pending = {each.pods()[-1].name for each in self._sets if each != voters}
        self._kubelet.start_controller()
        if voters.replicas > 1:
            self._kubelet.pending.add(late := voters.pod(1).name)
            pods = self._kubelet.pods
            await until(
                lambda: "the first election waits" in pods[hasty.pod.name].log("millstream"),
                self._kubelet.report,
                timeout_s=_PATIENCE_S,
            )
            self._kubelet.pending.remove(late)
        await self._kubelet.wait_ready(_PATIENCE_S)
        self._kubelet.pending.clear()
        await self._kubelet.wait_ready(_PATIENCE_S)
        self._say("all pods are ready")

    async def provision(self, expected: str) -> None:
        """Run the chart's Job, if it has one. The declared user must then be able to write."""
        for pod in self._kubelet.manifests.jobs:
            job = self._kubelet.create(pod, restarts=False)
            if await job.completed() or expected not in job.log("apply"):
                raise StoryError(f"{pod.name} did not report {expected!r}: {job.log('apply')}")
            command = ["/bin/sh", "-c", "echo line | millstream produce otlp-logs --timeout 60s"]
            code, output = await self._run(command, self._entrances[0], self._shipper)
            if code:
                raise StoryError(f"the declared topic accepts no logs: {output}")
            self._say(expected)

    def check_permissions(self) -> None:
        """No node may warn of the permissions of the chart's volumes and Secrets."""
        for pod in self._pods():
            if "every local account" in (log := self._kubelet.pods[pod.name].log("millstream")):
                raise StoryError(f"{pod.name} warns of its files: {log}")

    async def run_job(self, *words: str) -> str:
        """Run a ``millstream`` command in the same namespace, and return its output."""
        code, output = await self._run(
            ["millstream", *words, "--timeout", "60s"], self._entrances[0], self._properties
        )
        if code:
            raise StoryError(f"millstream {' '.join(words)}: {output}")
        self._say(f"millstream {' '.join(words)}")
        return output

    def start_clients(self) -> None:
        """Start a writer, two members of a group, and a client that changes the metadata. If there
        is an external listener, the writer and one member run outside Kubernetes."""
        inside, farthest = self._entrances[0], self._entrances[-1]
        writes = {"acks": "all", "rate": "200", "patience": self._patience_ms}
        self._start_client("writer", "writer", farthest, **writes)
        self._start_client("member-1", "member", inside, group="readers")
        self._start_client("member-2", "member", farthest, group="readers")
        words = [TOPIC, inside.grpc, str(self._properties), self._patience_ms]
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

    async def upgrade(self, upgraded: Manifests) -> None:
        """Apply a release that differs only in num.partitions, which must replace all pods."""
        before = {pod.name: self._kubelet.pods[pod.name] for pod in self._pods()}
        self._kubelet.manifests = upgraded
        await self._kubelet.wait_ready(_PATIENCE_S * max(each.replicas for each in self._sets))
        if late := self._kubelet.stopped_late:
            raise StoryError(f"killed after their grace period: {late}")
        if unsafe := self._kubelet.stopped_unsafely:
            raise StoryError(f"stopped while another pod was not ready: {unsafe}")
        if kept := [name for name, pod in before.items() if self._kubelet.pods[name] is pod]:
            raise StoryError(f"the changed setting did not replace {kept}")
        self._say("all pods are replaced")
        created = await self.run_job("topic", "create", _KAFKA_TOPIC)
        if f"{UPGRADED_PARTITIONS} partitions" not in created:
            raise StoryError(f"the changed setting has no effect: {created}")

    async def move_a_broker(self) -> None:
        """Simulate the loss of a pod's machine. The pod returns with another address, and leads
        again."""
        [workload] = [each for each in self._sets if each.name.endswith(("-broker", "-node"))]
        broker = workload.pod(0)
        self._kubelet.pods[broker.name].kill()
        await self._kubelet.wait_ready(_PATIENCE_S)
        self._say(f"{broker.name} is back from a lost machine")
        await self.run_job("partition", "elect", "--all")

    async def renew_certificates(self, certificates: Certificates) -> None:
        """Change the Secrets without restarting the pods. Each pod must present its new
        certificate."""
        self._kubelet.volumes.renew(certificates.issue_secrets())
        deadline_s = time.monotonic() + _PATIENCE_S
        for pod in self._pods():
            address = self._kubelet.pods[pod.name].address
            while not await certificates.is_newest_served(pod.name, address, _PORT):
                if time.monotonic() > deadline_s:
                    raise StoryError(f"{pod.name} still shows its former certificate")
                await asyncio.sleep(0.5)
        self._say("all certificates are renewed")

    async def use_each_listener(self) -> None:
        """On each listener, a Kafka client must be able to write and read, and a client without
        credentials must be rejected if the cluster has authentication."""
        for entrance in self._entrances:
            if entrance.kafka:
                command = python(
                    "tests.cluster.kubelet.kafka_client",
                    _KAFKA_TOPIC,
                    entrance.kafka,
                    str(self._properties),
                )
                code, output = await self._run(command, entrance, self._properties)
                if code:
                    raise StoryError(f"the Kafka client at {entrance.kafka} failed: {output}")
                self._say(f"a Kafka client wrote and read at {entrance.kafka}")
            if self._token:
                command = ["millstream", "topic", "list", "--timeout", "60s"]
                code, output = await self._run(command, entrance, self._anonymous)
                if not code or "credentials" not in output:
                    raise StoryError(f"{entrance.grpc} did not ask for credentials: {output}")

    async def judge_clients(self) -> Mapping[str, Any]:
        """Stop the clients, read all records again, and compare them with the written records."""
        for name in ("administrator", "writer", "member-1", "member-2"):
            client = self._kubelet.pods[name]
            if not await client.delete() or client.exit_code:
                raise StoryError(f"{name} did not end well: {client.log('application')}")
        self._start_client("final", "final", self._entrances[-1])
        final = self._kubelet.pods["final"]
        if await final.completed():
            raise StoryError(f"not everything could be read: {final.log('application')}")
        history = read_notes(self._notes.glob("*.notes")).history
        anomalies = judge(history)
        if anomalies:
            raise StoryError(f"{len(anomalies)} anomalies: {[str(one) for one in anomalies[:10]]}")
        if self._kubelet.ended:
            raise StoryError(f"containers ended by themselves: {self._kubelet.report()}")
        if failed := [send for send in history.sends if send.outcome is not Outcome.OK]:
            kinds = Counter((send.key[1], send.outcome.value, send.error) for send in failed)
            first_s, last_s = (send.invoked_at - self._begun_s for send in (failed[0], failed[-1]))
            raise StoryError(f"writes sent from {first_s:.1f} to {last_s:.1f} s failed: {kinds}")
        gap_s = _longest_gap([send.completed_at for send in history.sends])
        write_s = max(send.completed_at - send.invoked_at for send in history.sends)
        return {
            "acknowledged": len(history.sends),
            "ack_gap_ms_max": round(gap_s * 1000),
            "write_ms_max": round(write_s * 1000),
            "seconds": round(time.monotonic() - self._begun_s, 1),
        }

    def _pods(self) -> list[Pod]:
        return [pod for each in self._sets for pod in each.pods()]

    async def _run(
        self, command: Sequence[str], entrance: Entrance, properties: Path
    ) -> tuple[int | None, str]:
        """Run a program to its end, and return its exit code and its output."""
        self._jobs += 1
        environment = {
            "MILLSTREAM_BOOTSTRAP_SERVERS": entrance.grpc,
            "MILLSTREAM_CONFIG": str(properties),
        }
        pod = application(f"job-{self._jobs}", command, environment, outside=entrance.outside)
        job = self._kubelet.create(pod, restarts=False)
        return await job.completed(), job.log("application")

    def _start_client(self, name: str, role: str, entrance: Entrance, **options: str) -> None:
        options |= {"topics": f"{TOPIC}/{PARTITIONS}", "properties": str(self._properties)}
        words = [str(self._notes), name, entrance.grpc]
        words += [f"{key}={value}" for key, value in options.items()]
        command = python("tests.checker.clients.client", role, *words)
        self._kubelet.create(
            application(name, command, {}, outside=entrance.outside), restarts=False
        )

    def _acknowledged(self) -> int:
        return sum(
            line.startswith("a ")
            for path in self._notes.glob("writer*")
            for line in path.read_text().splitlines()
        )

    def _say(self, text: str) -> None:
        print(f"{time.monotonic() - self._begun_s:6.1f} s  {text}", flush=True)


def _longest_gap(times: list[float]) -> float:
    return max((after - at for at, after in pairwise(sorted(times))), default=0.0)
