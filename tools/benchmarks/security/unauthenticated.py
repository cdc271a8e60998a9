"""Measures the memory that a node uses for each connection that has not logged in.

Each case starts a new node. Its clients send as much of the case's input as the node accepts, and
never read. The figure is the growth of the node's peak resident memory, divided by the number of
connections, so it includes the buffers of TLS, but not those of the kernel.
"""

import re
import socket
import ssl
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.process_status import cpu_seconds
from tests.fakes.certificate_authority import Authority
from tests.security.secured import secure_settings
from tests.security.unauthenticated_traffic import endless_client_hello, grpc_traffic, kafka_traffic
from tools.figures import progress

_CONNECTIONS = 100
_SEND_BYTES = 512 * 1024
# A case ends when the node has been idle for one step, or before its connections expire.
_STEP_S, _IDLE_CPU_S, _CASE_S = 0.5, 0.02, 8.0


def measure() -> dict[str, dict[str, int]]:
    """Return the KiB per connection, for each port and case."""
    figures = {}
    for port, traffic in (("grpc", grpc_traffic()), ("kafka", kafka_traffic())):
        for tls in (False, True):
            cases = {name: _kib(port, data, tls=tls) for name, data in traffic.items()}
            if tls:
                cases["handshake"] = _kib(port, endless_client_hello(), tls=True, raw=True)
            name = f"{port}_tls" if tls else port
            figures[name] = cases
            progress(f"{name}: {cases}")
    return figures


def _kib(port: str, data: bytes, *, tls: bool, raw: bool = False) -> int:
    """With ``raw``, the clients send the input in place of their TLS handshake."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millstream-")))
        settings, context = secure_settings(folder)[0], None
        if tls:
            authority = Authority(folder)
            settings |= authority.node("test", 1) | {"tls.client.auth": "optional"}
            context = None if raw else ssl.create_default_context(cafile=authority.ca)
        node = EmbeddedNode(folder, cluster_id="test", console_enable=True, **settings)
        node.start()
        stack.callback(node.kill)
        Path(f"/proc/{node.pid}/clear_refs").write_text("5")  # resets the peak
        before = _peak_kib(node.pid)
        host, number = (node.address if port == "grpc" else node.kafka_bootstrap).split(":")
        unsent = {}
        for _ in range(_CONNECTIONS):
            endpoint = socket.create_connection((host, int(number)))
            if context is not None:
                endpoint = context.wrap_socket(endpoint, server_hostname=host)
            stack.enter_context(endpoint).setblocking(False)
            unsent[endpoint] = memoryview(data)
        _send(node.pid, unsent)
        return (_peak_kib(node.pid) - before) // _CONNECTIONS


def _send(pid: int, unsent: dict[socket.socket, memoryview]) -> None:
    end_s = time.monotonic() + _CASE_S
    while time.monotonic() < end_s:
        cpu_s = cpu_seconds(pid)
        for endpoint, data in unsent.items():
            try:
                while data:
                    data = unsent[endpoint] = data[endpoint.send(data[:_SEND_BYTES]) :]
            except OSError:  # the socket is full, or the node has closed it
                continue
        time.sleep(_STEP_S)
        # On a busy machine, a node that uses little CPU time may be waiting for a processor.
        is_asleep = "(sleeping)" in Path(f"/proc/{pid}/status").read_text()
        if is_asleep and cpu_seconds(pid) - cpu_s < _IDLE_CPU_S:
            return


def _peak_kib(pid: int) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0])
