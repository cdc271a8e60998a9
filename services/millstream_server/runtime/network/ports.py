"""Reserves free loopback ports for as long as a local cluster or a test cluster exists.

A node must know the ports of the other nodes before any of them runs, and the port of a killed node
must still be free when it restarts. So each port is reserved by a socket that is bound but never
listens. With SO_REUSEADDR on both sockets, Linux lets the node bind to the same port and listen,
but does not assign that port to an outgoing connection or to another ``bind`` with port 0.

macOS does not let the node bind while that socket exists, so the socket is closed once it has shown
that the port is free. Free ports are then chosen below the range of outgoing connections, and only
another server can take one.
"""

import itertools
import random
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from types import TracebackType

from millstream_server.runtime.system.platform import CAN_SHARE_BOUND_PORT

LOOPBACK = "127.0.0.1"
_ATTEMPTS_MAX = 64
_PORT_MAX = 65535
# Even ports only, because ``millstream up`` prefers the port after its gRPC port for Kafka clients.
_LOW_PORTS = range(20_000, 32_768, 2)
# All instances share this counter, so that they do not choose the same port.
_low_port_index = itertools.count(random.randrange(len(_LOW_PORTS)))


class PortsTakenError(OSError):
    """A requested port is used by another process."""

    def __init__(self, port: int) -> None:
        super().__init__(f"port {port} is used by another process: stop it, or choose another port")
        self.port = port


class ReservedPorts:
    """Reserves ports until closed."""

    def __init__(self, host: str = LOOPBACK) -> None:
        self._host = host
        self._family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self._sockets: dict[int, socket.socket] = {}

    def take(self, port: int = 0) -> int:
        """Reserve a port, any free one for 0, and return it. Raises PortsTakenError."""
        if port:
            self._hold(port)
            return port
        for _ in range(_ATTEMPTS_MAX):
            free = self._candidate()
            if free in self._sockets:
                continue
            try:
                self._hold(free)
            except PortsTakenError:
                continue
            return free
        raise PortsTakenError(0)

    def take_all(self, ports: Iterable[int]) -> list[int]:
        """Reserve several ports; zeros stand for any free one. Raises PortsTakenError."""
        wanted = list(ports)
        # Reserve the explicit ports first. Otherwise one of them could be chosen as a free port.
        for port in wanted:
            if port:
                self.take(port)
        return [port or self.take() for port in wanted]

    def take_preferred(self, port: int) -> int:
        """Reserve this port, or any free port if this one is in use, already reserved or out of
        range."""
        if port <= _PORT_MAX and port not in self._sockets:
            with suppress(PortsTakenError):
                return self.take(port)
        return self.take()

    def close(self) -> None:
        """Release all ports."""
        for held in self._sockets.values():
            held.close()
        self._sockets.clear()

    def __enter__(self) -> "ReservedPorts":
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def _candidate(self) -> int:
        """Return a port that is probably free. Raises OSError if the host is not this machine."""
        # Probe without SO_REUSEADDR, because only then does the kernel choose a port that no
        # socket uses.
        with socket.socket(self._family) as probe:
            probe.bind((self._host, 0))
            chosen: int = probe.getsockname()[1]
        if CAN_SHARE_BOUND_PORT:
            return chosen
        return _LOW_PORTS[next(_low_port_index) % len(_LOW_PORTS)]

    def _hold(self, port: int) -> None:
        held = socket.socket(self._family)
        try:
            held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held.bind((self._host, port))
        except OSError:
            held.close()
            raise PortsTakenError(port) from None
        self._sockets[port] = held
        if not CAN_SHARE_BOUND_PORT:
            held.close()


@contextmanager
def claimed_port(preferred: int) -> Iterator[int]:
    """Reserve a loopback port, or any free one if it is in use or claimed by another process.

    Two processes can reserve the same port until one of them listens. The UDP port of that number
    therefore serves as a lock.
    """
    with socket.socket(type=socket.SOCK_DGRAM) as lock, ReservedPorts() as ports:
        try:
            lock.bind((LOOPBACK, preferred))
        except OSError:
            preferred = 0
        port = ports.take_preferred(preferred)
        if port != preferred:
            lock.close()
        yield port
