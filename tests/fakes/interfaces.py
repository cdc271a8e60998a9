"""Ports for ``millstream up``, which also uses the ports after the one that it is given."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from millstream_server.local_cluster import ReservedPorts


@contextmanager
def ports_in_a_row(count: int) -> Iterator[int]:
    """Reserve ``count`` consecutive free ports, and yield the first."""
    while True:
        with ReservedPorts() as ports:
            first = ports.take()
            try:
                for port in range(first + 1, first + count):
                    with socket.socket() as probe:  # also fails if another test has reserved it
                        probe.bind(("127.0.0.1", port))
                    ports.take(port)
            except OSError, OverflowError:
                continue
            yield first
            return
