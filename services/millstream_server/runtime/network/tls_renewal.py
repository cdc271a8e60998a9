"""Loads renewed TLS files while the node runs.

The content of the files is compared every few seconds: Kubernetes replaces the folder of a Secret
through a symbolic link, other tools write the files in place. New connections, in both directions,
use the new certificate; existing ones are not changed. If the new files are unusable, the node
keeps the old certificate.
"""

import asyncio
import ssl
import time

import grpc
import structlog
from prometheus_client import CollectorRegistry, Gauge

from millstream_server.runtime.network.channels import ChannelOptions
from millstream_server.runtime.network.tls import NodeTls, TlsError, TlsFiles, read_files

_log = structlog.get_logger()
_PERIOD_S = 5.0


class RenewedTls:
    """The TLS identity of a node, from the last usable version of its files."""

    def __init__(
        self,
        files: TlsFiles,
        cluster_id: str,
        node_id: int,
        *,
        host: str,
        registry: CollectorRegistry,
        period_s: float = _PERIOD_S,
    ) -> None:
        """``host``: the host that clients connect to. Raises TlsError if the files are unusable."""
        self._files = files
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._host = host
        self._period_s = period_s
        self._expiry = Gauge(
            "millstream_certificate_expiry_timestamp_seconds",
            "Expiry of the node's certificate, as Unix time.",
            registry=registry,
        )
        # The reason why the newest files are unusable, and how many consecutive checks found it.
        self._refusal = ("", 0)
        self._following: asyncio.Task[None] | None = None
        self._tls = self._load()
        self._use(self._tls)

    def server_context(self) -> ssl.SSLContext:
        """Return the context for the next connection to the gRPC or Kafka port. Clients need not
        offer ALPN."""
        return self._tls.server_context

    def dial(self, node_id: int, address: str, options: ChannelOptions) -> grpc.aio.Channel:
        """A channel to a node of this cluster; see ``NodeTls.dial``."""
        return self._tls.dial(node_id, address, options)

    def start(self) -> None:
        """Start to check the files for changes."""
        self._following = asyncio.get_running_loop().create_task(self._follow(), name="tls files")

    def stop(self) -> None:
        """Stop checking the files."""
        if self._following is not None:
            self._following.cancel()

    async def reload(self) -> None:
        """Load the files if they changed and are usable."""
        try:
            if self._tls.is_made_of(await asyncio.to_thread(read_files, self._files)):
                self._refusal = ("", 0)
                return
            tls = await asyncio.to_thread(self._load)
        except TlsError as error:
            self._refuse(str(error))
            return
        self._refusal = ("", 0)
        self._use(tls)
        ends = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(tls.expires_at_s))
        _log.info(
            "renewed certificate in use", certificate=self._files.certificate, expires_at=ends
        )

    async def _follow(self) -> None:
        while True:
            await asyncio.sleep(self._period_s)
            await self.reload()

    def _load(self) -> NodeTls:
        return NodeTls.load(self._files, self._cluster_id, self._node_id)

    def _use(self, tls: NodeTls) -> None:
        self._tls = tls
        self._expiry.set(tls.expires_at_s)
        if not tls.names_host(self._host):
            _log.warning(
                "clients cannot verify this node: its certificate does not name the host that "
                "they connect to",
                host=self._host,
                certificate=self._files.certificate,
            )

    def _refuse(self, reason: str) -> None:
        """Log the reason once, at the second check. At the first check, the files may be only
        partly written."""
        before, times = self._refusal
        times = times + 1 if reason == before else 1
        self._refusal = (reason, times)
        if times == 2:
            _log.warning(
                "new TLS files cannot be used: keeping the current certificate and trying again",
                reason=reason,
            )
