"""Probes: how often a container must fail or succeed before it counts, and how it is asked."""

import asyncio
from dataclasses import dataclass

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from millstream_server.runtime.network.addresses import join_address
from tests.cluster.kubelet.manifests import Probe

_HTTP_FAILS_FROM = 400


@dataclass
class ProbeCount:
    """The state of one probe. Pure."""

    probe: Probe
    # None: undecided as yet.
    passing: bool | None = None
    _successes: int = 0
    _failures: int = 0

    def note(self, succeeded: bool) -> bool | None:
        """Count a result; what the probe says now."""
        self._successes = self._successes + 1 if succeeded else 0
        self._failures = 0 if succeeded else self._failures + 1
        if self._successes >= self.probe.successes:
            self.passing = True
        elif self._failures >= self.probe.failures:
            self.passing = False
        return self.passing


async def ask(probe: Probe, address: str) -> bool:
    """Ask once, as a kubelet does: over a connection of its own, without a certificate."""
    try:
        async with asyncio.timeout(probe.timeout_s):
            if probe.path:
                return await _get(address, probe.port, probe.path)
            return await _check(address, probe.port, probe.service)
    except OSError, TimeoutError, ValueError, grpc.RpcError:
        return False


async def _get(address: str, port: int, path: str) -> bool:
    reader, writer = await asyncio.open_connection(address, port)
    try:
        writer.write(f"GET {path} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n".encode())
        status = (await reader.readline()).split()
        return len(status) > 1 and int(status[1]) < _HTTP_FAILS_FROM
    finally:
        writer.transport.abort()


async def _check(address: str, port: int, service: str) -> bool:
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
    async with grpc.aio.insecure_channel(join_address(address, port), options=options) as channel:
        request = health_pb2.HealthCheckRequest(service=service)
        answered = await health_pb2_grpc.HealthStub(channel).Check(request)
        return answered.status == health_pb2.HealthCheckResponse.SERVING
