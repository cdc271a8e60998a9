"""Issues the certificates of the pods, as cert-manager does for Certificate objects, or as an
operator does who follows the instructions in the TLS overlay."""

import asyncio
import re
import ssl
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from millstream_server.runtime.network.node_name import named_node
from tests.cluster.kubelet.manifests import Pod
from tests.fakes.certificate_authority import Authority

_NAMES = re.compile(r"^# +(\S+-N): (.+)$", re.MULTILINE)


@dataclass(frozen=True)
class Request:
    """The certificate of one pod. Its Secret holds ``ca.crt``, ``STEM.crt`` and ``STEM.key``."""

    pod: str
    names: Sequence[str]
    secret: str
    stem: str


def requested_certificates(objects: Sequence[Mapping[str, Any]]) -> list[Request]:
    """The Certificate objects other than CAs. Raises ValueError if cert-manager could not issue
    one, or if a node could not use it in both directions."""
    issuers = {one["metadata"]["name"]: one["spec"] for one in objects if one["kind"] == "Issuer"}
    specs = {
        one["metadata"]["name"]: one["spec"] for one in objects if one["kind"] == "Certificate"
    }
    authorities = {spec["secretName"] for spec in specs.values() if spec.get("isCA")}
    requests = []
    for name, spec in specs.items():
        # A reference with a kind names an issuer of the user.
        if "kind" not in spec["issuerRef"]:
            issuer = issuers.get(spec["issuerRef"]["name"], {})
            has_ca = issuer.get("ca", {}).get("secretName") in authorities
            if not ("selfSigned" in issuer if spec.get("isCA") else has_ca):
                raise ValueError(f"the Certificate {name} has no working Issuer")
        if not spec.get("isCA"):
            is_node = named_node(spec["dnsNames"]) is not None
            needed = {"server auth", "client auth"} if is_node else {"client auth"}
            if not needed <= set(spec.get("usages", ())):
                raise ValueError(f"the Certificate {name} needs the usages {sorted(needed)}")
            requests.append(Request(name, spec["dnsNames"], spec["secretName"], "tls"))
    return requests


def documented_certificates(text: str, namespace: str, pods: Iterable[Pod]) -> list[Request]:
    """The certificates that the TLS overlay's comment asks for. Raises KeyError if it does not
    mention a pod's workload."""
    documented = dict(_NAMES.findall(text.replace("NAMESPACE", namespace)))
    requests = []
    for pod in pods:
        workload, _, number = pod.name.rpartition("-")
        names = re.sub(r"(?<=[0-9-])N(?=\.)", number, documented[f"{workload}-N"]).split()
        requests.append(Request(pod.name, names, "millstream-tls", pod.name))
    return requests


class Certificates:
    """The certificates of all pods, issued by one CA."""

    def __init__(self, folder: Path, requests: Sequence[Request], more: Iterable[str]) -> None:
        """``more`` has additional names for all certificates."""
        self._authority = Authority(folder)
        self._requests = requests
        self._more = tuple(more)
        self._newest: dict[str, str] = {}
        self.ca_file = self._authority.ca
        self._context = ssl.create_default_context(cafile=self.ca_file)
        self._context.check_hostname = False
        self._context.set_alpn_protocols(["h2"])

    def issue_secrets(self) -> dict[str, dict[str, bytes]]:
        """The files of the Secrets, with newly issued certificates."""
        secrets: dict[str, dict[str, bytes]] = {}
        for request in self._requests:
            certificate, key = self._authority.issue(request.pod, *request.names, *self._more)
            self._newest[request.pod] = certificate.read_text()
            secret = secrets.setdefault(request.secret, {"ca.crt": self.ca_file.read_bytes()})
            secret[f"{request.stem}.crt"] = certificate.read_bytes()
            secret[f"{request.stem}.key"] = key.read_bytes()
        return secrets

    async def is_newest_served(self, pod: str, address: str, port: int) -> bool:
        """True if the pod presents its newest certificate to a new connection."""
        _, writer = await asyncio.open_connection(address, port, ssl=self._context)
        shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.transport.abort()
        return ssl.DER_cert_to_PEM_cert(shown) in self._newest[pod]
