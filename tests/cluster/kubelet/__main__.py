"""Runs the scenario for one of the chart's value sets: ``python -m tests.cluster.kubelet VALUES
FOLDER NETWORK``.

NETWORK is ``loopback``, or a key of ``sandbox.FAMILIES``. For the latter, the process needs its own
network and mount namespaces (``unshare --net --mount``). The last line of stdout is JSON.
"""

import asyncio
import json
import sys
from pathlib import Path
from secrets import token_hex

from millstream_server.runtime.network.addresses import join_address
from tests.cluster.kubelet.certificates import (
    Certificates,
    documented_certificates,
    requested_certificates,
)
from tests.cluster.kubelet.image import local_image
from tests.cluster.kubelet.kubelet import Kubelet
from tests.cluster.kubelet.manifests import Manifests, read_manifests, secret_sources
from tests.cluster.kubelet.sandbox import Loopback, Namespaces, Network
from tests.cluster.kubelet.story import SHIPPER_PASSWORD, UPGRADED_PARTITIONS, Entrance, Story
from tests.cluster.kubelet.volumes import Volumes
from tests.helm.rendering import KUSTOMIZE, NAMESPACE, render_chart, value_set

_TLS_INSTRUCTIONS = KUSTOMIZE / "overlays" / "prod-3-tls" / "kustomization.yaml"


async def play(values: str, folder: Path, families: str) -> None:
    """Print the measurements, or raise the error of the step that failed."""
    # The instructions for a given Secret assume the object names of the Kustomize files.
    release = "millstream" if values.startswith("separate") else "shop-millstream"
    options = ("--values", value_set(values), "--set", "podManagementPolicy=Parallel")
    objects = render_chart(*options, release=release)
    change = rf"settings.num\.partitions={UPGRADED_PARTITIONS}"
    upgraded = read_manifests(render_chart(*options, "--set", change, release=release))
    manifests = read_manifests(objects)
    pods = [pod for each in manifests.sets for pod in each.pods()]
    for name in ("pods", "volumes"):
        (folder / name).mkdir()
    network: Network
    if families == "loopback":
        network = Loopback(folder / "pods", NAMESPACE, pods, manifests.services)
    else:
        paths = {
            mount["mountPath"]
            for pod in (*pods, *manifests.jobs)
            for container in pod.spec["containers"]
            for mount in container["volumeMounts"]
        }
        network = Namespaces(folder / "pods", NAMESPACE, sorted(paths), families)
    mounted = {name for volume in pods[0].volumes.values() for name, _ in secret_sources(volume)}
    token = token_hex() if "millstream-admin" in mounted else ""
    secrets = {
        "millstream-admin": {"token": token.encode()},
        "shipper-password": {"password": SHIPPER_PASSWORD.encode()},
        "oncall-url": {"url": b"https://hooks.invalid/unused"},
        "millstream-cluster": {"secret": token_hex().encode()},
    }
    requests = requested_certificates(objects)
    if "millstream-tls" in mounted:
        requests = documented_certificates(_TLS_INSTRUCTIONS.read_text(), NAMESPACE, pods)
    certificates = None
    if requests:
        certificates = Certificates(folder / "certificates", requests, network.called_by_address)
        secrets |= certificates.issue_secrets()
    volumes = Volumes(folder / "volumes", secrets)
    entrances = _entrances(manifests, release, network.host_address)
    async with Kubelet(
        manifests, network, local_image(), volumes, namespace=NAMESPACE, always_links=True
    ) as kubelet:
        story = Story(kubelet, folder, entrances, certificates, token)
        figures = await story.play(upgraded)
    print(json.dumps({"values": values, **figures}))


def _entrances(manifests: Manifests, name: str, host_address: str) -> list[Entrance]:
    """The addresses of the bootstrap Service, and of the external one if there is one."""
    services = {service.name: service for service in manifests.services}

    def addresses(host: str, ports: list[int]) -> tuple[str, str]:
        grpc, *kafka = (join_address(host, port) for port in ports)
        return grpc, "".join(kafka)

    ports = [port for _, port, _ in services[name].ports]
    entrances = [Entrance(*addresses(f"{name}.{NAMESPACE}.svc", ports))]
    if external := services.get(f"{name}-external"):
        ports = list(external.node_ports) or [port for _, port, _ in external.ports]
        host = external.external_name or host_address
        entrances.append(Entrance(*addresses(host, ports), outside=True))
    return entrances


if __name__ == "__main__":
    asyncio.run(play(sys.argv[1], Path(sys.argv[2]), sys.argv[3]))
