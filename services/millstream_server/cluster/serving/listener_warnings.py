"""Warns when the clients of this node's named listeners cannot reach the whole cluster."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import structlog

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, NamedListener
from millstream_server.cluster.metadata_plane import MetadataPlane

_log = structlog.get_logger()
# A new cluster stores the listeners within this time.
_SETTLING_S = 5.0


class ListenerGap(NamedTuple):
    """A reason why the clients of a listener cannot reach a node."""

    listener: str
    problem: str
    #: The epoch of the node concerned, so that a restart without the fix is reported again.
    node_epoch: int


def find_gaps(image: Image, own: Sequence[NamedListener]) -> Iterator[ListenerGap]:
    """Compare the listeners of this node with those of all running brokers and coordinators."""
    for listener in own:
        for node in image.nodes.values():
            found = node.listener(listener.name)
            ports = (
                ("listeners", listener.port, found.port),
                ("kafka.listener", listener.kafka_port, found.kafka_port),
            )
            keys = [key for key, here, there in ports if here and not there]
            if keys and not node.fenced:
                problem = (
                    f"node {node.node_id} lacks the listener: add {listener.name} to its "
                    f"{' and '.join(keys)}, and restart it"
                )
                yield ListenerGap(listener.name, problem, node.epoch)


class ListenerWarnings:
    """Logs each gap once, if it lasts. Runs on the event loop."""

    def __init__(
        self, plane: MetadataPlane, own: Sequence[NamedListener], settling_s: float = _SETTLING_S
    ) -> None:
        self._plane = plane
        self._own = own
        self._settling_s = settling_s
        self._reported: set[ListenerGap] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._unsubscribe = plane.subscribe(self._note)

    def stop(self) -> None:
        """Stop watching the image."""
        self._unsubscribe()
        if self._timer is not None:
            self._timer.cancel()

    def _note(self, delta: Delta) -> None:
        if self._timer is None and (delta.changed_node_ids or delta.reset):
            self._check(set())

    def _check(self, earlier: set[ListenerGap]) -> None:
        """Report the gaps that the previous check found too, and look again at the new ones."""
        gaps = set(find_gaps(self._plane.image, self._own))
        for gap in sorted((gaps & earlier) - self._reported):
            _log.warning(
                "the clients of a listener cannot reach all partitions and groups",
                listener=gap.listener,
                problem=gap.problem,
            )
        self._reported = gaps & (earlier | self._reported)
        self._timer = None
        if gaps - self._reported:
            self._timer = asyncio.get_running_loop().call_later(self._settling_s, self._check, gaps)
