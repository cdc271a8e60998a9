"""All pods of one namespace: created, named, reached through Services, replaced in their order."""

import asyncio
import functools
from collections.abc import Mapping, Sequence

from tests.cluster.kubelet.cluster_ip import ClusterIp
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
        self._network = network
        self._image = image
        self._volumes = volumes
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
        for pod in self.pods.values():
            pod.kill()
        for forwarded in self._cluster_ips:
            await forwarded.close()
        if self._names is not None:
            self._names.close()

    def create(self, pod: Pod, *, restarts: bool = True) -> RunningPod:
        """Start a pod; one of that name must have ended."""
        running = RunningPod(
            pod,
            self._network,
            self._image,
            containers_of=self._containers_of,
            folder_of=lambda of, name: self._volumes.folder_of(
                of.name, name, of.volumes[name], self.manifests.config_maps
            ),
            on_end=self.ended.append,
            restarts=restarts,
        )
        self.pods[pod.name] = running
        return running

    async def wait_ready(self, names: Sequence[str], patience_s: float) -> None:
        """Wait until these pods are ready. Raises TimeoutError with what they logged."""
        await until(
            lambda: all(self.pods[name].is_ready for name in names),
            lambda: f"not ready: {self.report()}",
            pause_s=_POLL_S,
            timeout_s=patience_s,
        )

    async def upgrade(self, manifests: Manifests, patience_s: float) -> list[str]:
        """Apply changed ConfigMaps and pod templates, and update all changed workloads at once.
        Returns the pods that did not end within their grace period."""
        before = {workload.name: workload.template for workload in self.manifests.sets}
        self.manifests = manifests
        changed = [each for each in manifests.sets if each.template != before[each.name]]
        late = await asyncio.gather(*(self._roll_out(each, patience_s) for each in changed))
        return [name for names in late for name in names]

    async def _roll_out(self, workload: StatefulSet, patience_s: float) -> list[str]:
        """Replace all pods of a workload: from the highest number on, the next one only when the
        one before is ready again. Returns those that did not end within their grace period."""
        late = []
        for pod in reversed(workload.pods()):
            if not await self.pods[pod.name].delete():
                late.append(pod.name)
            self.create(pod)
            await self.wait_ready([pod.name], patience_s)
        return late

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
