"""Finds out whether a client's metadata comes from the history that this cluster continues.

After a restore from a backup, or a start with empty folders, the cluster issues metadata versions,
node epochs and leader epochs a second time, so none of these numbers identifies the history. A
node's incarnation id does, because it is random. A restore restarts every node, and the new
registrations get the node epochs that the client has seen with other incarnation ids.

A client keeps a token and returns it when it reconnects. All numbers are little-endian::

    u64 metadata version | for each recent registration: u32 node id, u64 epoch, 8 bytes of its id

This module does no I/O.
"""

import heapq
import struct

from msgspec import Struct

from millstream_metadata.image import Image

_VERSION = struct.Struct("<Q")
_INCARNATION_BYTES = 8
_REGISTRATION = struct.Struct(f"<IQ{_INCARNATION_BYTES}s")
# One registration is enough unless its node restarts again before the client reconnects.
_REGISTRATIONS_MAX = 8


class ClusterHistory(Struct, frozen=True):
    """The point in the cluster's history that a client has seen."""

    version: int
    # (node id, node epoch, last bytes of the incarnation id) of the most recent registrations.
    registrations: tuple[tuple[int, int, bytes], ...]

    @classmethod
    def of(cls, image: Image) -> "ClusterHistory":
        """The history that leads to an image."""
        nodes = heapq.nlargest(_REGISTRATIONS_MAX, image.nodes.values(), key=lambda n: n.epoch)
        return cls(
            image.version,
            tuple((n.node_id, n.epoch, n.incarnation_id[-_INCARNATION_BYTES:]) for n in nodes),
        )

    @classmethod
    def decode(cls, token: bytes) -> "ClusterHistory":
        """Read a token. Raises ValueError if ``encode`` cannot have written it."""
        count, rest = divmod(len(token) - _VERSION.size, _REGISTRATION.size)
        if rest or not 0 <= count <= _REGISTRATIONS_MAX:
            raise ValueError("history is not a token from a WatchClusterResponse")
        (version,) = _VERSION.unpack_from(token)
        return cls(version, tuple(_REGISTRATION.iter_unpack(token[_VERSION.size :])))

    def encode(self) -> bytes:
        """The token for a client."""
        registrations = (_REGISTRATION.pack(*registration) for registration in self.registrations)
        return _VERSION.pack(self.version) + b"".join(registrations)

    def diverges_from(self, image: Image) -> bool:
        """True if the image cannot have developed from this history.

        An image with a lower version must come from a read barrier. Otherwise it may only lag.
        """
        if image.version < self.version:
            return True
        incarnations = {node.epoch: node.incarnation_id for node in image.nodes.values()}
        for node_id, epoch, incarnation in self.registrations:
            node = image.nodes.get(node_id)
            if epoch >= image.next_node_epoch or (node is not None and node.epoch < epoch):
                return True
            if not incarnations.get(epoch, incarnation).endswith(incarnation):
                return True
        return False
