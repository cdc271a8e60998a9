"""Identifies the nodes of a plaintext cluster by a secret that they share.

Every call of a node carries a *proof*: its id and an HMAC of that id. Anyone who can read the
traffic can reuse a proof, so this protects against clients, but not against eavesdroppers.

If no listener has authentication, a node sends its proof without demanding one from others, so that
a rolling restart can add the secret.
"""

import hmac

import grpc

from millstream.transport import Channel
from millstream_server.runtime.network.channels import ChannelOptions, Dial

#: The metadata key of the proof.
NODE_PROOF = "millstream-node-proof"
_ID_DIGITS_MAX = 10


class NodeSecret:
    """The content of ``cluster.secret.file``."""

    def __init__(self, secret: str) -> None:
        self._key = secret.encode()

    def proof(self, node_id: int) -> str:
        """Return the proof that a node sends."""
        digest = hmac.digest(self._key, f"millstream node {node_id}".encode(), "sha256")
        return f"{node_id}:{digest.hex()}"

    def node_id(self, proof: str) -> int | None:
        """Return the node that a proof belongs to, or None if the proof is invalid."""
        claimed = proof.partition(":")[0]
        if not (proof.isascii() and claimed.isdigit() and len(claimed) <= _ID_DIGITS_MAX):
            return None
        return int(claimed) if hmac.compare_digest(proof, self.proof(int(claimed))) else None

    def dial_as(self, own_id: int) -> Dial:
        """Return a ``Dial`` whose channels send the proof of this node."""
        metadata = ((NODE_PROOF, self.proof(own_id)),)

        def dial(node_id: int, address: str, options: ChannelOptions) -> grpc.aio.Channel:
            return Channel(address, options, metadata=metadata)

        return dial
