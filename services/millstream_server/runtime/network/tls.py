"""Loads and checks the TLS certificates of a node, and creates TLS contexts from them.

Callers need a certificate from the cluster's certificate authority (CA), unless ``tls.client.auth``
is optional. Nodes always present theirs, because it identifies them; see ``node_name``.
"""

import ssl
from typing import Any

import grpc
from msgspec import Struct

from millstream.transport import Channel
from millstream.transport.tls_context import new_context
from millstream_server.runtime.network.addresses import is_host
from millstream_server.runtime.network.channels import ChannelOptions
from millstream_server.runtime.network.node_name import NodeName, is_dns_label, named_node

_HANDSHAKE_STEPS_MAX = 20
_CHANGED = "the tls.* files changed while the node was reading them: try again"
#: The certificate chain, the private key and the CA certificates.
TlsContents = tuple[bytes, bytes, bytes]


class TlsError(Exception):
    """The TLS files cannot be used for this node. The message says why and what to do."""


class TlsFiles(Struct, frozen=True):
    """Paths of PEM files, and whether the ports admit clients without a certificate."""

    # The node's certificate, followed by intermediate certificates, if any.
    certificate: str
    key: str
    # The CA certificates that are trusted for nodes and clients. Empty: a named listener that
    # requests no client certificates.
    ca: str
    client_certificate_optional: bool = False


class ListenerTls:
    """The certificate that a listener presents to clients. Never reveals its key."""

    def __init__(
        self, contents: TlsContents, presented: dict[str, Any], server: ssl.SSLContext
    ) -> None:
        self._contents = contents
        names = presented.get("subjectAltName", ())
        self._hosts = frozenset(value for kind, value in names if kind in ("DNS", "IP Address"))
        #: When the certificate expires, Unix time in seconds.
        self.expires_at_s = ssl.cert_time_to_seconds(presented["notAfter"])
        #: The context for the listener's ports. It rejects certificates that are not trusted.
        self.server_context = server

    def is_made_of(self, contents: TlsContents) -> bool:
        """True if it was loaded from files with this content."""
        return contents == self._contents

    def names_host(self, host: str) -> bool:
        """True if clients that connect to this host accept the certificate."""
        _, _, parent = host.partition(".")
        return f"*.{parent}" in self._hosts or any(is_host(host, name) for name in self._hosts)


def load_listener_tls(files: TlsFiles) -> ListenerTls:
    """Read the files of a named listener. No node connects to it, so its certificate need not name
    the node, and may come from a CA that only its clients know. Raises TlsError."""
    contents = read_files(files)
    server = _context(ssl.PROTOCOL_TLS_SERVER, files)
    # This client trusts the certificate itself, and so checks only its validity period and purpose.
    client = new_context(ssl.PROTOCOL_TLS_CLIENT)
    try:
        client.load_verify_locations(files.certificate)
    except OSError:
        raise TlsError(_CHANGED) from None
    presenter = _context(ssl.PROTOCOL_TLS_SERVER, TlsFiles(files.certificate, files.key, "", True))
    presented = _presented(
        presenter, client, f"clients would reject tls.certificate.file {files.certificate}"
    )
    if read_files(files) != contents:
        raise TlsError(_CHANGED)
    return ListenerTls(contents, presented, server)


class NodeTls(ListenerTls):
    """The TLS identity of a node, which its first listener presents. Created by ``load``."""

    def __init__(
        self,
        name: NodeName,
        contents: TlsContents,
        presented: dict[str, Any],
        server: ssl.SSLContext,
        client: ssl.SSLContext,
    ) -> None:
        super().__init__(contents, presented, server)
        self.name = name
        self._client_context = client

    @classmethod
    def load(cls, files: TlsFiles, cluster_id: str, node_id: int) -> "NodeTls":
        """Read the files and check that other nodes will accept them. Raises TlsError."""
        if not is_dns_label(cluster_id):
            raise TlsError(
                f"cluster.id {cluster_id!r} cannot be used in certificates: with tls.* it must "
                "have at most 63 characters, only a-z, 0-9 and -"
            )
        contents = read_files(files)
        server = _context(ssl.PROTOCOL_TLS_SERVER, files)
        client = _context(ssl.PROTOCOL_TLS_CLIENT, files)
        rejection = (
            f"other nodes would reject tls.certificate.file {files.certificate} with tls.ca.file "
            f"{files.ca}"
        )
        presented = _presented(server, client, rejection)
        if read_files(files) != contents:
            raise TlsError(_CHANGED)
        names = [name for kind, name in presented.get("subjectAltName", ()) if kind == "DNS"]
        wanted = NodeName(cluster_id, node_id)
        if named_node(names) != wanted:
            raise TlsError(
                f"tls.certificate.file {files.certificate} is not the certificate of this node: "
                f"exactly one of its DNS names must name a node, and that must be {wanted}; it has "
                f"{', '.join(names) or 'none'}"
            )
        return cls(wanted, contents, presented, server, client)

    def dial(self, node_id: int, address: str, options: ChannelOptions) -> grpc.aio.Channel:
        """Open a channel to a node of this cluster. Connecting fails unless the certificate at the
        address belongs to that node. Implements ``channels.Dial``."""
        expected = str(NodeName(self.name.cluster_id, node_id))
        return Channel(address, options, tls=self._client_context, server_name=expected)


def read_files(files: TlsFiles) -> TlsContents:
    """The current content of the files. Raises TlsError."""
    return (
        _read("tls.certificate.file", files.certificate),
        _read("tls.key.file", files.key),
        _read("tls.ca.file", files.ca) if files.ca else b"",
    )


def _read(key: str, path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise TlsError(f"cannot read {key} {path}: {error.strerror}") from None


def _presented(server: ssl.SSLContext, client: ssl.SSLContext, rejection: str) -> dict[str, Any]:
    """Return the certificate as a peer sees it, by running an in-memory handshake of the node with
    itself.

    Every problem that would make peers reject the certificate (a wrong CA, validity period, purpose
    or key) is thus reported when the node starts, instead of when connections fail. Raises a
    TlsError, which begins with ``rejection`` if the certificate is not accepted.
    """
    client.check_hostname = False  # the caller checks the names
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client.wrap_bio(to_client, to_server),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    try:
        for _ in range(_HANDSHAKE_STEPS_MAX):
            waiting = []
            for side in sides:
                try:
                    side.do_handshake()
                except ssl.SSLWantReadError:
                    waiting.append(side)
            if not waiting:
                client.check_hostname = True
                return dict(sides[0].getpeercert() or {})
    except ssl.SSLCertVerificationError as error:
        raise TlsError(f"{rejection}: {error.verify_message}") from None
    except ssl.SSLError as error:
        raise TlsError(f"TLS does not work with these files: {error.reason}") from None
    raise TlsError("TLS does not work with these files: the handshake does not finish")


def _context(protocol: int, files: TlsFiles) -> ssl.SSLContext:
    context = new_context(protocol)
    is_server = protocol == ssl.PROTOCOL_TLS_SERVER
    # With CERT_OPTIONAL, a certificate that the client does present must still be valid.
    is_optional = is_server and files.client_certificate_optional
    context.verify_mode = ssl.CERT_OPTIONAL if is_optional else ssl.CERT_REQUIRED
    context.set_alpn_protocols(["h2", "http/1.1"] if is_server else ["h2"])
    try:
        # Without an empty password, OpenSSL would ask for one at the terminal.
        context.load_cert_chain(files.certificate, files.key, password=lambda: b"")
    except (OSError, ValueError) as error:  # from ssl, or the file was removed in the meantime
        mismatch = getattr(error, "reason", "") == "KEY_VALUES_MISMATCH"
        raise TlsError(
            f"tls.key.file {files.key} is not the key of tls.certificate.file {files.certificate}"
            if mismatch
            else f"tls.certificate.file {files.certificate} and tls.key.file {files.key} must be "
            "a certificate and its key in PEM format, and the key must not have a password"
        ) from None
    if is_optional and not files.ca:
        context.verify_mode = ssl.CERT_NONE
        return context
    try:
        context.load_verify_locations(files.ca)
    except OSError:
        raise TlsError(f"tls.ca.file {files.ca} contains no certificate in PEM format") from None
    return context
