"""All pods of one namespace: created, named, reached through Services, replaced in their order."""

import asyncio
import functools
from collections.abc import Mapping, Sequence

from tests.cluster.kubelet.cluster_ip import ClusterIp
from tests.cluster.kubelet.controller import PodStatus, to_create, to_replace
from tests.cluster.kubelet.dns import DOMAIN, serve_names
from tests.cluster.kubelet.environment import service_links
from tests.cluster.kubelet.image import Image
from tests.cluster.kubelet.manifests import Container, Manifests, Pod, Service, StatefulSet
from tests.cluster.kubelet.pod import Ended, RunningPod, whole_log
from tests.cluster.kubelet.sandbox import Network
from tests.cluster.kubelet.volumes import Volumes
from tests.waiting import until

_POLL_S = 0.1


class Kubelet:
    """Runs pods until it is closed; use it with ``async with``."""

    def __init__(
        self,
        manifests: Manifests,
        network: Network,
        image: Image,
        volumes: Volumes,
        *,
        namespace: str,
        always_links: bool = False,
    ) -> None:
        """``always_links``: tell all containers of the Services, also those that want no links."""
        self.manifests = manifests
        self.pods: dict[str, RunningPod] = {}
        # Containers that ended although they should not have.
        self.ended: list[Ended] = []
        # The pods that exist but cannot be scheduled, until they leave this set.
        self.pending: set[str] = set()
        # The pods that an update stopped although another was not ready, or had to kill.
        self.stopped_unsafely: list[str] = []
        self.stopped_late: list[str] = []
        self.volumes = volumes
        self._tasks: list[asyncio.Task[None]] = []
        self._network = network
        self._image = image
        self._namespace = namespace
        self._always_links = always_links
        self._names: asyncio.DatagramTransport | None = None
        self._cluster_ips: list[ClusterIp] = []

    async def __aenter__(self) -> "Kubelet":
        if self._network.node_address:
            self._names = await serve_names(self._network.node_address, self.resolve)
        for service in self.manifests.services:
            if service.headless:
                continue
            addresses = [self._network.service_address(service.name)]
            if service.external_name:
                addresses.append(self._network.load_balancer_address(service.external_name))
            ways = [(at, port, target) for at in addresses for _, port, target in service.ports]
            ways += [(self._network.host_address, *ports) for ports in service.node_ports.items()]
            for address, port, target in ways:
                forwarded = ClusterIp(functools.partial(self._ends, service, target))
                await forwarded.listen(address, port)
                self._cluster_ips.append(forwarded)
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self.kill_all()
        for forwarded in self._cluster_ips:
            await forwarded.close()
        if self._names is not None:
            self._names.close()
            await asyncio.sleep(0)  # The port is free after one event loop iteration.

    def create(self, pod: Pod, *, restarts: bool = True) -> RunningPod:
        """Start a pod; one of that name must have ended."""
        running = RunningPod(
            pod,
            self._network,
            self._image,
            containers_of=self._containers_of,
            folder_of=lambda of, name: self.volumes.folder_of(
                of.name,
                name,
                of.volumes[name],
                self.manifests.config_maps,
                of.spec.get("securityContext", {}).get("fsGroupChangePolicy", "Always"),
            ),
            on_end=self.ended.append,
            restarts=restarts,
        )
        self.pods[pod.name] = running
        return running

    def start_controller(self) -> None:
        """From now on, create the missing pods of ``manifests``, and replace the outdated ones."""
        self._tasks.append(asyncio.create_task(self._control()))

    def kill_all(self) -> None:
        """Kill all pods at once, as a power cut does."""
        for pod in self.pods.values():
            pod.kill()

    async def wait_ready(self, patience_s: float, names: Sequence[str] = ()) -> None:
        """Wait until these pods, or else all that are not pending, are updated and ready. Raises
        TimeoutError with what they logged."""

        def are_ready() -> bool:
            for task in self._tasks:
                if task.done():
                    task.result()
            pods = (pod for workload in self.manifests.sets for pod in workload.pods())
            return all(
                self._status(pod) == PodStatus(is_ready=True)
                for pod in pods
                if (pod.name in names if names else pod.name not in self.pending)
            )

        await until(
            are_ready, lambda: f"not ready: {self.report()}", pause_s=_POLL_S, timeout_s=patience_s
        )

    async def _control(self) -> None:
        while True:
            for workload in self.manifests.sets:
                self._reconcile(workload)
            await asyncio.sleep(_POLL_S)

    def _reconcile(self, workload: StatefulSet) -> None:
        pods = workload.pods()
        statuses = [self._status(pod) for pod in pods]
        for ordinal in to_create(statuses, parallel=workload.parallel):
            self.create(pods[ordinal])
        if (outdated := to_replace(statuses, parallel=workload.parallel)) is not None:
            running = self.pods[pods[outdated].name]
            if running.is_ready and not all(each and each.is_ready for each in statuses):
                self.stopped_unsafely.append(running.pod.name)
            self._tasks.append(asyncio.create_task(self._delete(running)))

    async def _delete(self, running: RunningPod) -> None:
        if not await running.delete():
            self.stopped_late.append(running.pod.name)

    def _status(self, wanted: Pod) -> PodStatus | None:
        running = self.pods.get(wanted.name)
        if running is None or running.is_gone:
            return PodStatus(is_ready=False) if wanted.name in self.pending else None
        is_updated = running.pod.revision == wanted.revision
        return PodStatus(running.is_ready, is_updated, running.terminating)

    def resolve(self, name: str) -> list[str] | None:
        """The addresses behind a name; None if there is no such name."""
        head, marker, tail = name.partition(f".{self._namespace}.svc.{DOMAIN}")
        if not marker or tail:
            return None
        pod, _, service_name = head.rpartition(".")
        service = next((s for s in self.manifests.services if s.name == service_name), None)
        if service is None:
            return None
        if not service.headless:
            return None if pod else [self._network.service_address(service_name)]
        behind = {
            one.pod.name: one.address
            for one in self.pods.values()
            if service.selects(one.pod) and (one.is_ready or service.names_unready)
        }
        if pod:
            return [behind[pod]] if pod in behind else None
        return list(behind.values()) or None

    def report(self) -> str:
        """What the pods logged last, and which containers ended."""
        return "\n".join([whole_log(self.pods), *map(str, self.ended)])

    def _ends(self, service: Service, port: int) -> list[tuple[str, int]]:
        return [
            (one.address, port)
            for one in self.pods.values()
            if (one.is_routed or service.names_unready) and service.selects(one.pod)
        ]

    def _containers_of(self, pod: Pod, kind: str, address: str) -> list[Container]:
        links: Mapping[str, str] = {}
        if (pod.takes_links or self._always_links) and not pod.outside:
            links = service_links(
                (
                    service.name,
                    self._network.service_address(service.name),
                    [(name, port) for name, port, _ in service.ports],
                )
                for service in self.manifests.services
                if not service.headless
            )
        return pod.containers(
            kind,
            namespace=self._namespace,
            address=address,
            host_address=self._network.host_address,
            config_maps=self.manifests.config_maps,
            links=links,
        )
