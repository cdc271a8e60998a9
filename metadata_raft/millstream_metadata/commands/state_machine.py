"""The metadata as the replicated state machine of the consensus.

Two threads use it. The consensus calls ``apply``, ``dump`` and ``restore`` on its own thread, and
notifies the event loop of every ``apply`` and ``restore`` in the same order. Each call queues its
change, so the event loop can take the matching change with every notification.
"""

from collections import deque

from millstream_metadata.commands.apply import Applied, apply_entry
from millstream_metadata.delta import Delta, delta_between
from millstream_metadata.image import EMPTY_IMAGE, Image
from millstream_metadata.image_codec import decode_image, encode_image


class MetadataStateMachine:
    """The newest image, and the changes that the event loop has not taken yet. See
    ``consensus.StateMachine``."""

    def __init__(self) -> None:
        # The newest image, which belongs to the consensus thread. The event loop reads its own
        # image, which may be older.
        self._image = EMPTY_IMAGE
        # Changes that the event loop has not taken yet. ``deque`` is safe between two threads.
        self._steps: deque[Delta] = deque()
        # Size of the last snapshot, for metrics.
        self.snapshot_bytes = 0

    def apply(self, index: int, entry: bytes) -> bytes:
        """Apply a committed entry. Raises NewerMetadataError, which stops the process."""
        applied: Applied = apply_entry(self._image, entry)
        self._image = applied.image
        self._steps.append(applied.delta)
        return applied.result.SerializeToString()

    def dump(self) -> bytes:
        """Return a snapshot of the image."""
        data = encode_image(self._image)
        self.snapshot_bytes = len(data)
        return data

    def restore(self, snapshot: bytes) -> None:
        """Replace the image with a snapshot's. Raises CorruptImageError or NewerMetadataError."""
        before, self._image = self._image, decode_image(snapshot)
        self._steps.append(delta_between(before, self._image))

    def next_step(self) -> Delta:
        """The change that belongs to the next notification. Called on the event loop."""
        return self._steps.popleft()

    @property
    def newest_image(self) -> Image:
        """The newest image, perhaps ahead of the one that the event loop has."""
        return self._image
