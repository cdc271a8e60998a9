"""Creates the Secret that the TLS overlay needs, following the instructions in the overlay."""

import asyncio
import re
import ssl
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from tests.cluster.kubelet.manifests import Pod
from tests.fakes.certificate_authority import Authority

_NAMES = re.compile(r"^# +(\S+-N): (.+)$", re.MULTILINE)


def documented_names(text: str, namespace: str) -> dict[str, list[str]]:
    """The names in the certificate of each workload's pods, with N for the pod's number."""
    return {
        pod.removesuffix("-N"): names.replace("NAMESPACE", namespace).split()
        for pod, names in _NAMES.findall(text)
    }


def names_of(pod: Pod, documented: dict[str, list[str]]) -> list[str]:
    """The names in one pod's certificate. Raises KeyError if its workload is not documented."""
    workload, _, number = pod.name.rpartition("-")
    return [re.sub(r"(?<=[0-9-])N(?=\.)", number, name) for name in documented[workload]]


class Certificates:
    """The certificates of all pods and of a client, issued by one CA."""

    def __init__(
        self,
        folder: Path,
        pods: Sequence[Pod],
        documented: dict[str, list[str]],
        more: Iterable[str],
    ) -> None:
        """``more`` has additional names for all certificates."""
        self._authority = Authority(folder)
        self._names = {pod.name: [*names_of(pod, documented), *more] for pod in pods}
        client = self._authority.client()
        self.properties = folder / "client.properties"
        self._write_properties(client)
        self._ca_file = client["ssl.ca.location"]
        self._context = ssl.create_default_context(cafile=client["ssl.ca.location"])
        self._context.check_hostname = False
        self._context.set_alpn_protocols(["h2"])
        self._context.load_cert_chain(
            client["ssl.certificate.location"], client["ssl.key.location"]
        )

    def log_in_with(self, token: str) -> None:
        """Give the clients a token in place of their certificate."""
        self._write_properties(
            {"security.protocol": "SSL", "ssl.ca.location": self._ca_file, "token": token}
        )

    def _write_properties(self, client: Mapping[str, str]) -> None:
        self.properties.write_text("".join(f"{key}={text}\n" for key, text in client.items()))

    def issue_secret(self) -> dict[str, bytes]:
        """The files of the Secret, with newly issued certificates."""
        secret = {"ca.crt": self._authority.ca.read_bytes()}
        for pod, names in self._names.items():
            certificate, key = self._authority.issue(pod, *names)
            secret[f"{pod}.crt"] = certificate.read_bytes()
            secret[f"{pod}.key"] = key.read_bytes()
        return secret

    async def served_at(self, address: str, port: int) -> str:
        """The certificate that the server presents to a new connection, as PEM."""
        _, writer = await asyncio.open_connection(address, port, ssl=self._context)
        shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        writer.transport.abort()
        return ssl.DER_cert_to_PEM_cert(shown)
