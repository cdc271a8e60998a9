"""Tells a peer that sends frames for nothing from one that works. Pure.

Each frame that moves no data costs a little, and data that moves pays for it, as time does. Stock
clients send a window update or two for each message, and some pings a second. An attack sends
nothing else (CVE-2019-9512 to 9518, CVE-2023-44487, CVE-2024-27316).
"""

from millstream.transport.frames import ConnectionFault, ErrorCode

# What a connection may spend at once, and what each second adds.
_FREE = 4_000.0
_FREE_PER_S = 1_000.0
# What a piece of data pays, and each byte of it.
_PER_PIECE = 4.0
_PER_BYTE = 1 / 512


class Floods:
    """The account of one connection."""

    __slots__ = ("_since_s", "_spent")

    def __init__(self, now_s: float) -> None:
        self._spent = 0.0
        self._since_s = now_s

    def moved(self, size: int) -> None:
        """So many bytes went either way."""
        if self._spent:
            self._spent = max(0.0, self._spent - _PER_PIECE - size * _PER_BYTE)

    def idle_frame(self, now_s: float, what: str, cost: float = 1.0) -> None:
        """A frame came that moved nothing. Raises ConnectionFault ENHANCE_YOUR_CALM."""
        self._spent += cost
        if self._spent > _FREE:
            self._spent = max(cost, self._spent - (now_s - self._since_s) * _FREE_PER_S)
            self._since_s = now_s
            if self._spent > _FREE:
                raise ConnectionFault(
                    ErrorCode.ENHANCE_YOUR_CALM, f"too many frames without data: {what}"
                )
