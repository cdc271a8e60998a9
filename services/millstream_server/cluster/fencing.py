"""Discards the Kafka requests that a node received before it was fenced.

While a node is frozen or cut off, its clients retry their requests on other nodes and continue. The
originals may still be in the node's sockets, or wait in its handlers. Kafka's protocol cannot
identify them, and the node may get its shards and partitions back within milliseconds. The node
therefore closes its Kafka connections before it serves anything in a new session.
"""

from collections.abc import Callable

from millstream_metadata.delta import Delta
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.runtime.identity import NodeIdentity


def disconnect_when_fenced(
    plane: MetadataPlane, identity: NodeIdentity, disconnect: Callable[[str], None]
) -> None:
    """Call ``disconnect`` with a reason whenever the image shows that a session of this process has
    ended. A new session is valid only after that (invariant 3, node sessions)."""

    def follow(delta: Delta) -> None:
        before, after = delta.previous.node(identity.node_id), delta.image.node(identity.node_id)
        if before is None or before.fenced or before.incarnation_id != identity.incarnation_id:
            return
        # A snapshot may skip the state in which the node is fenced.
        if after is None or after.registered_version != before.registered_version:
            disconnect("the node was fenced, so the client may have retried its requests elsewhere")

    plane.subscribe(follow)
