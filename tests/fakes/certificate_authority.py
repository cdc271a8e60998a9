"""A certificate authority for tests, and the files that nodes and clients read from it."""

import datetime
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import trustme

_PAST = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
LOOPBACK = ("127.0.0.1", "localhost")


def node_name(cluster_id: str, node_id: int) -> str:
    """Return the name that identifies a node's certificate. It is spelled out here, so that tests
    notice a change."""
    return f"node-{node_id}.{cluster_id}.millstream.internal"


class Authority:
    """Issues certificates into a folder."""

    def __init__(self, folder: Path, parent: "Authority | None" = None) -> None:
        """With a ``parent``, this is an intermediate CA, and ``ca`` lacks the root."""
        self._folder = folder
        self._folder.mkdir(parents=True, exist_ok=True)
        self._authority: trustme.CA = (
            parent._authority.create_child_ca() if parent else trustme.CA()
        )
        self.ca = folder / "ca.pem"
        self._authority.cert_pem.write_to_path(str(self.ca))

    def issue(
        self,
        label: str,
        *names: str,
        expired: bool = False,
        days: float | None = None,
        subject: Mapping[str, Any] | None = None,
    ) -> tuple[Path, Path]:
        """Issue a certificate and key for these names. It is long-lived unless ``days`` is set.
        ``subject`` has arguments for trustme, such as ``common_name``."""
        dates: dict[str, Any] = {}
        if days is not None:
            dates = {"not_after": datetime.datetime.now(datetime.UTC) + datetime.timedelta(days)}
        if expired:
            dates = {"not_before": _PAST, "not_after": _PAST + datetime.timedelta(days=1)}
        issued = self._authority.issue_cert(
            *(names or (f"{label}.example",)), **dates, **(subject or {})
        )
        certificate, key = self._folder / f"{label}.pem", self._folder / f"{label}.key"
        certificate.write_bytes(b"".join(pem.bytes() for pem in issued.cert_chain_pems))
        issued.private_key_pem.write_to_path(str(key))
        return certificate, key

    def node(self, cluster_id: str, node_id: int, *, days: int | None = None) -> dict[str, str]:
        """Issue a node's certificate and return its TLS settings. A second call renews it."""
        name = node_name(cluster_id, node_id)
        return self.node_keys(*self.issue(f"node-{node_id}", name, *LOOPBACK, days=days))

    def node_keys(self, certificate: Path, key: Path) -> dict[str, str]:
        """Return the TLS settings of a node that uses these files."""
        return {
            "tls.certificate.file": str(certificate),
            "tls.key.file": str(key),
            "tls.ca.file": str(self.ca),
        }

    def client(self, label: str = "client") -> Mapping[str, str]:
        """Properties of a client with a certificate that names no node."""
        certificate, key = self.issue(label)
        return {
            "security.protocol": "SSL",
            "ssl.ca.location": str(self.ca),
            "ssl.certificate.location": str(certificate),
            "ssl.key.location": str(key),
        }
