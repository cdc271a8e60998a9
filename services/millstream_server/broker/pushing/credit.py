"""Flow control: how many bytes a peer is ready to receive.

Credit is counted in bytes of framed batches, including the tag and length of each batch. The peer
returns credit for the batches that it has consumed or dropped.
"""

# Peers may delay the return of credit, but must always allow a batch of this size to be pushed.
_ALWAYS_RETURNED_BYTES = 8 * 1024 * 1024


class Credit:
    """The credit of one stream: ``bytes_left`` may fall below zero by one large batch."""

    __slots__ = ("_full", "bytes_left")

    def __init__(self) -> None:
        self.bytes_left = 0
        # The credit when nothing is outstanding, which is the highest balance so far.
        self._full = 0

    @property
    def nothing_outstanding(self) -> bool:
        """True if the peer has returned the credit for everything that was pushed."""
        return self.bytes_left >= self._full > 0

    def grant(self, size: int) -> None:
        """Add credit that the peer has granted."""
        self.bytes_left += size
        if self.bytes_left > self._full:
            self._full = self.bytes_left

    def allows(self, size: int) -> bool:
        """True if a run of this size may be pushed now. A run may exceed the remaining credit if
        the peer is not obliged to return more. Otherwise a large batch could never be read."""
        return (
            size <= self.bytes_left
            or self.bytes_left >= _ALWAYS_RETURNED_BYTES
            or self.nothing_outstanding
        )
