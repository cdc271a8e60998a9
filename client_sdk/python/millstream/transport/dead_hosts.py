"""Detects a host that has vanished without closing its connections.

A ping needs a long timeout, because its response waits for the peer's process and for queued data.
TCP acknowledgements come from the peer's kernel, even if the process is busy or paused, so a few
seconds without them mean that the host or the network is gone.

TCP keepalive covers a connection that has nothing to send. For the others, Linux reports the
unanswered retransmissions. TCP_USER_TIMEOUT is not used, because it also closes a connection whose
peer is alive but does not read.
"""

import socket
import struct
import sys
from contextlib import suppress
from typing import NamedTuple

_PROBES = 3
# The probes start after this many intervals of silence.
_IDLE_INTERVALS = 2
# Linux rejects keepalive times above 32,767 s.
_INTERVAL_S_MAX = 10_000
_UNANSWERED_MIN = 2
# The fields of Linux's `struct tcp_info` that `TcpState` has.
_TCP_INFO = struct.Struct("=2xBB40xI4xII")


class TcpState(NamedTuple):
    """The kernel's view of a connection."""

    #: Consecutive retransmissions of the oldest unacknowledged segment.
    retransmissions: int
    #: Unanswered keepalive probes, or probes of a closed window.
    probes: int
    since_data_sent_ms: int
    since_data_received_ms: int
    since_ack_received_ms: int

    @property
    def silent_s(self) -> float:
        """The time since the host last sent data or an acknowledgement."""
        return min(self.since_data_received_ms, self.since_ack_received_ms) / 1000

    def is_dead(self, timeout_s: float) -> bool:
        """True if the host has been silent for ``timeout_s``, although it had to respond.

        Silence alone proves nothing: this machine may have been suspended, and the probes of a
        closed window become rarer the longer it stays closed.
        """
        awaits_ack = self.since_data_sent_ms < self.since_ack_received_ms
        unanswered = max(self.probes, self.retransmissions if awaits_ack else 0)
        return self.silent_s >= timeout_s and unanswered >= _UNANSWERED_MIN


def start_probes(endpoint: socket.socket, timeout_s: float) -> None:
    """Let the kernel close an idle connection whose host is silent for about ``timeout_s``."""
    interval_s = min(max(1, round(timeout_s / (_IDLE_INTERVALS + _PROBES))), _INTERVAL_S_MAX)
    idle_option = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # macOS
    options = {
        idle_option: _IDLE_INTERVALS * interval_s,
        "TCP_KEEPINTVL": interval_s,
        "TCP_KEEPCNT": _PROBES,
    }
    # macOS rejects options once the peer has reset the connection. The next read reports the reset.
    with suppress(OSError):
        for name, value in options.items():
            if hasattr(socket, name):
                endpoint.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def tcp_state(endpoint: socket.socket) -> TcpState | None:
    """Return the state of a connection, or None if the system does not report it."""
    if sys.platform == "linux" and hasattr(socket, "TCP_INFO"):
        with suppress(OSError, struct.error):
            info = endpoint.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            return TcpState(*_TCP_INFO.unpack(info))
    return None
