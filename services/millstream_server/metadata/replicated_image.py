"""The image of this metadata node, updated with everything that the consensus commits."""

from collections.abc import Callable

import structlog

from millstream_metadata.commands.state_machine import MetadataStateMachine
from millstream_metadata.delta import Delta
from millstream_metadata.image import EMPTY_IMAGE, Image
from millstream_server.metadata.image_watchers import ImageWatchers

_log = structlog.get_logger()


class ReplicatedImage:
    """A ``consensus.CommitListener``. Runs on the event loop."""

    def __init__(self, machine: MetadataStateMachine, watchers: ImageWatchers) -> None:
        self._machine = machine
        self._watchers = watchers
        self._subscribers: list[Callable[[Delta], None]] = []
        self.image: Image = EMPTY_IMAGE

    def subscribe(self, subscriber: Callable[[Delta], None]) -> None:
        """Call ``subscriber`` after every change of the image."""
        self._subscribers.append(subscriber)

    def committed(self, index: int, entry: bytes, result: bytes) -> None:
        """Take the change of a committed entry, and notify the watchers and subscribers."""
        delta = self._machine.next_step()
        self.image = delta.image
        if delta.image is not delta.previous:
            self._watchers.publish(delta.image.version, entry)
            self._notify(delta)

    def restored(self, index: int, snapshot: bytes) -> None:
        """Take the image of a restored snapshot, drop the watchers and notify the subscribers."""
        delta = self._machine.next_step()
        self.image = delta.image
        self._watchers.drop_all("the metadata node replaced its image with a snapshot")
        self._notify(delta)

    def _notify(self, delta: Delta) -> None:
        for subscriber in self._subscribers:
            try:
                subscriber(delta)
            except Exception:  # noqa: BLE001 - one subscriber must not stop the image
                _log.exception("handling a metadata change failed", version=delta.image.version)
