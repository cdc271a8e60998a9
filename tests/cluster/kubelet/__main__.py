"""Runs the scenario for one overlay: ``python -m tests.cluster.kubelet OVERLAY FOLDER
[--loopback]``.

Without ``--loopback`` the process needs its own network and mount namespaces (``unshare --net
--mount``). The last line of stdout is one JSON object.
"""

import asyncio
import json
import sys
from pathlib import Path
from secrets import token_hex

from tests.cluster.kubelet.certificates import Certificates, documented_names
from tests.cluster.kubelet.image import read_image
from tests.cluster.kubelet.kubelet import Kubelet
from tests.cluster.kubelet.manifests import read_manifests
from tests.cluster.kubelet.sandbox import Loopback, Namespaces, Network
from tests.cluster.kubelet.story import TLS_SECRET, Story
from tests.cluster.kubelet.volumes import Volumes
from tools.checks.check_manifests import DEPLOY, SECURE_OVERLAY, TLS_OVERLAY, rendered

NAMESPACE = "logs"
_SERVERS = f"millstream.{NAMESPACE}.svc:9092"


async def play(overlay: str, folder: Path, *, loopback: bool) -> None:
    """Print the measurements, or raise the error of the step that failed."""
    source = DEPLOY / "kubernetes" / overlay
    documents = rendered(source)
    assert documents is not None
    manifests = read_manifests(documents)
    pods = [pod for each in manifests.sets for pod in each.pods()]
    image = read_image((DEPLOY / "Dockerfile").read_text(), sys.prefix)
    for name in ("pods", "volumes"):
        (folder / name).mkdir()
    network: Network
    if loopback:
        services = [each.name for each in manifests.services if not each.headless]
        network = Loopback(folder / "pods", NAMESPACE, pods, services)
    else:
        paths = {
            mount["mountPath"]
            for pod in pods
            for container in pod.spec["containers"]
            for mount in container["volumeMounts"]
        }
        network = Namespaces(folder / "pods", NAMESPACE, sorted(paths))
    certificates = None
    secrets = {}
    if source in (TLS_OVERLAY, SECURE_OVERLAY):
        documented = documented_names((TLS_OVERLAY / "kustomization.yaml").read_text(), NAMESPACE)
        more = network.called_by_address
        certificates = Certificates(folder / "certificates", pods, documented, more)
        secrets[TLS_SECRET] = certificates.issue_secret()
        if source == SECURE_OVERLAY:
            token = token_hex()
            secrets["millstream-admin"] = {"token": token.encode()}
            certificates.log_in_with(token)
    volumes = Volumes(folder / "volumes", secrets)
    async with Kubelet(
        manifests, network, image, volumes, namespace=NAMESPACE, always_links=True
    ) as kubelet:
        figures = await Story(kubelet, volumes, folder, _SERVERS, certificates).play()
    print(json.dumps({"overlay": overlay, **figures}))


if __name__ == "__main__":
    asyncio.run(play(sys.argv[1], Path(sys.argv[2]), loopback="--loopback" in sys.argv[3:]))
