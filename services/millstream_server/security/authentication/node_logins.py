"""Verifies the proofs of the cluster secret, and limits the rate of wrong ones."""

from millstream_server.runtime.network.node_secret import NodeSecret
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.authentication.login_limiter import (
    CredentialKind,
    LoginAttempt,
    LoginLimiter,
    limited,
)
from millstream_server.security.authentication.tokens import hash_of


class NodeLogins:
    """Implements ``NodeProofs``."""

    def __init__(self, secret: NodeSecret, clock: Clock) -> None:
        self._secret = secret
        self._limiter = LoginLimiter(clock)
        # By host and proof. Only valid proofs are stored, so a client cannot make this grow.
        self._verified: dict[tuple[str, str], int] = {}

    def node_id(self, host: str, proof: str) -> int | None:
        """Return the node that a proof belongs to, or None if it is wrong. Raises ServiceError if
        the host has sent too many wrong proofs, unless this proof was verified for it before."""
        if (node_id := self._verified.get((host, proof))) is not None:
            return node_id
        attempt = LoginAttempt(CredentialKind.NODE_PROOF, host, fingerprint=hash_of(proof))
        if not self._limiter.allows(attempt):
            raise limited()
        if (node_id := self._secret.node_id(proof)) is None:
            self._limiter.failed(attempt)
        else:
            self._verified[host, proof] = node_id
        return node_id
