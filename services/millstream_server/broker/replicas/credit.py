"""How many bytes a peer is ready to take.

Credit is counted in bytes of framed batches, the tag and length of each batch included. The peer
gives back what it has consumed or dropped.
"""

# Peers return credit late, but only so late that a batch of this size can still be pushed.
_ALWAYS_RETURNED_BYTES = 8 * 1024 * 1024


class Credit:
    """The credit of one stream: ``bytes_left`` may fall below zero by one large batch."""

    __slots__ = ("_full", "bytes_left")

    def __init__(self) -> None:
        self.bytes_left = 0
        # What is left when nothing is outstanding: the most that there ever was.
        self._full = 0

    @property
    def nothing_outstanding(self) -> bool:
        """True if the peer gave back everything that was pushed."""
        return self.bytes_left >= self._full > 0

    def grant(self, size: int) -> None:
        """The peer takes so many bytes more."""
        self.bytes_left += size
        self._full = max(self._full, self.bytes_left)

    def allows(self, size: int) -> bool:
        """True if a run of this size may be pushed now. A run may exceed the remaining credit if
        the peer is not obliged to return more. Otherwise a large batch could never be read."""
        return (
            size <= self.bytes_left
            or self.bytes_left >= _ALWAYS_RETURNED_BYTES
            or self.nothing_outstanding
        )

    def spend(self, size: int) -> None:
        """A run of this size is pushed."""
        self.bytes_left -= size
