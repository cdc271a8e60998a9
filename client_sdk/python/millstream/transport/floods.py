"""Detects a peer that floods the connection with frames that carry no data.

Each frame without data adds a small cost to the connection's balance. Transferred data and elapsed
time reduce the balance again. Ordinary clients send one or two window updates per message and a few
pings per second, whereas an attacker sends only such frames (CVE-2019-9512 to 9518, CVE-2023-44487,
CVE-2024-27316).

This module does no I/O.
"""

from millstream.transport.frames import ConnectionFault, ErrorCode

# The cost that a connection may incur in a burst, and the cost that is forgiven per second.
_FREE = 4_000.0
_FREE_PER_S = 1_000.0
# The cost that is forgiven for each transfer of data, and for each byte in it.
_PER_PIECE = 4.0
_PER_BYTE = 1 / 512


class Floods:
    """The cost balance of one connection."""

    __slots__ = ("_since_s", "spent")

    def __init__(self, now_s: float) -> None:
        self.spent = 0.0
        self._since_s = now_s

    def moved(self, size: int) -> None:
        """Reduce the balance, because ``size`` bytes were sent or received. Callers skip this
        while ``spent`` is zero."""
        self.spent = max(0.0, self.spent - _PER_PIECE - size * _PER_BYTE)

    def idle_frame(self, now_s: float, what: str, cost: float = 1.0) -> None:
        """Add the cost of a frame without data. Raises ConnectionFault with ENHANCE_YOUR_CALM if
        the balance exceeds the limit."""
        self.spent += cost
        if self.spent > _FREE:
            self.spent = max(cost, self.spent - (now_s - self._since_s) * _FREE_PER_S)
            self._since_s = now_s
            if self.spent > _FREE:
                raise ConnectionFault(
                    ErrorCode.ENHANCE_YOUR_CALM, f"too many frames without data: {what}"
                )
