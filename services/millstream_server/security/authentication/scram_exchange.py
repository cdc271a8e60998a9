"""The server's side of a SCRAM exchange (RFC 5802), without channel binding. Does no I/O."""

import hashlib
import hmac
import re
from base64 import b64decode, b64encode

from millstream_metadata.security_state import ScramCredential

_NAME = rb"(?:[^\0=,]|=2C|=3D)+"
_EXTENSIONS = rb"(?:,[A-Za-z]+=[^,]*)*"
_FIRST = re.compile(rb"([ny],(?:a=(%b))?,)(n=(%b),r=([!-+\--~]+)%b)" % (_NAME, _NAME, _EXTENSIONS))
_FINAL = re.compile(rb"(c=([^,]+),r=([^,]+)%b),p=([^,]+)" % _EXTENSIONS)
_MESSAGE_BYTES_MAX = 2048


class ScramExchange:
    """Raises ValueError for an invalid message."""

    def __init__(self, hash_name: str, first: bytes, server_nonce: bytes) -> None:
        self._hash_name = hash_name
        self._header, authzid, self._bare, name, self._client_nonce = _parse(_FIRST, first)
        if authzid not in (None, name):
            raise ValueError("the authorization id must be empty or equal to the user name")
        self.user = name.decode(errors="replace").replace("=2C", ",").replace("=3D", "=")
        self._nonce = self._client_nonce + server_nonce

    def challenge(self, stored: ScramCredential) -> bytes:
        """Return the server's first message."""
        return b"r=%b,s=%b,i=%d" % (self._nonce, b64encode(stored.salt), stored.iterations)

    def verify(self, stored: ScramCredential, final: bytes) -> bytes | None:
        """Return the server's final message, or None if the client's proof is wrong."""
        signed, binding, nonce, encoded = _parse(_FINAL, final)
        # librdkafka before 2.6.1 sends its own nonce twice.
        nonces = (self._nonce, self._client_nonce + self._nonce)
        if binding != b64encode(self._header) or nonce not in nonces:
            raise ValueError("the final SCRAM message does not belong to this exchange")
        name, proof = self._hash_name, b64decode(encoded, validate=True)
        message = b",".join((self._bare, self.challenge(stored), signed))
        signature = hmac.digest(stored.stored_key, message, name)
        if len(proof) != len(signature):
            return None
        key = bytes(proof_byte ^ other for proof_byte, other in zip(proof, signature, strict=True))
        if not hmac.compare_digest(hashlib.new(name, key).digest(), stored.stored_key):
            return None
        return b"v=" + b64encode(hmac.digest(stored.server_key, message, name))


def _parse(pattern: re.Pattern[bytes], message: bytes) -> tuple[bytes, ...]:
    if len(message) > _MESSAGE_BYTES_MAX or (match := pattern.fullmatch(message)) is None:
        raise ValueError("the SCRAM message is malformed")
    return match.groups()
