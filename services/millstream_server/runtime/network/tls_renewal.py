"""Loads renewed TLS files while the node runs.

The content of the files is compared every few seconds: Kubernetes replaces the folder of a Secret
through a symbolic link, other tools write the files in place. New connections, in both directions,
use the new certificate; existing ones are not changed. If the new files are unusable, the node
keeps the old certificate.
"""

import asyncio
import ssl
from collections.abc import Sequence

import grpc
import structlog
from prometheus_client import CollectorRegistry, Gauge

from millstream.shared.units.formats import format_timestamp
from millstream_server.runtime.network.channels import ChannelOptions
from millstream_server.runtime.network.tls import (
    ListenerTls,
    NodeTls,
    TlsError,
    TlsFiles,
    load_listener_tls,
    read_files,
)
from millstream_server.runtime.system.background_tasks import BackgroundTasks

_log = structlog.get_logger()
_PERIOD_S = 5.0


class RenewedListenerTls:
    """The certificate of a named listener, from the last usable version of its files."""

    def __init__(
        self, files: TlsFiles, name: str, *, host: str, period_s: float = _PERIOD_S
    ) -> None:
        """``host``: the host that clients connect to; empty if it is not known. Raises TlsError if
        the files are unusable."""
        self._files = files
        self._name = name
        self._host = host
        self._period_s = period_s
        # The reason why the newest files are unusable, and how many consecutive checks found it.
        self._refusal = ("", 0)
        self._tasks = BackgroundTasks()
        self._tls = self._load()
        self._use(self._tls)

    def server_context(self) -> ssl.SSLContext:
        """Return the context for the next connection to the gRPC or Kafka port. Clients need not
        offer ALPN."""
        return self._tls.server_context

    @property
    def expires_at_s(self) -> float:
        """When the current certificate expires, as Unix time."""
        return self._tls.expires_at_s

    def start(self) -> None:
        """Start to check the files for changes."""
        self._tasks.start("listener-renews-tls", self._follow)

    def stop(self) -> None:
        """Stop checking the files."""
        self._tasks.cancel()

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
        ends = format_timestamp(round(tls.expires_at_s * 1000))
        _log.info(
            "renewed certificate in use", certificate=self._files.certificate, expires_at=ends
        )

    async def _follow(self) -> None:
        while True:
            await asyncio.sleep(self._period_s)
            await self.reload()

    def _load(self) -> ListenerTls:
        try:
            return load_listener_tls(self._files)
        except TlsError as error:
            raise TlsError(f"the listener {self._name}: {error}") from None

    def _use(self, tls: ListenerTls) -> None:
        self._tls = tls
        if self._host and not tls.names_host(self._host):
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


class RenewedTls(RenewedListenerTls):
    """The TLS identity of a node, for its first listener and its connections to other nodes."""

    _tls: NodeTls

    def __init__(
        self,
        files: TlsFiles,
        cluster_id: str,
        node_id: int,
        *,
        host: str,
        period_s: float = _PERIOD_S,
    ) -> None:
        """Raises TlsError if other nodes would not accept the files as this node's."""
        self._cluster_id = cluster_id
        self._node_id = node_id
        super().__init__(files, "", host=host, period_s=period_s)

    def dial(self, node_id: int, address: str, options: ChannelOptions) -> grpc.aio.Channel:
        """A channel to a node of this cluster; see ``NodeTls.dial``."""
        return self._tls.dial(node_id, address, options)

    def _load(self) -> NodeTls:
        return NodeTls.load(self._files, self._cluster_id, self._node_id)


def report_expiry(registry: CollectorRegistry, certificates: Sequence[RenewedListenerTls]) -> None:
    """Add the metric that alerts use to find certificates that are not being renewed."""
    Gauge(
        "millstream_certificate_expiry_timestamp_seconds",
        "Expiry of the node's certificate, as Unix time. With several listeners, the earliest.",
        registry=registry,
    ).set_function(lambda: min(certificate.expires_at_s for certificate in certificates))
