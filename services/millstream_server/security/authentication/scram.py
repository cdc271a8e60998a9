"""SCRAM credentials (RFC 5802). Like Kafka, Millstream hashes the UTF-8 bytes of a password without
normalising them."""

import hashlib
import hmac
import secrets
from collections.abc import Mapping

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata.security_state import ScramCredential

type Mechanism = pb.ScramMechanism.ValueType
HASH_NAMES: Mapping[Mechanism, str] = {
    pb.SCRAM_MECHANISM_SHA_256: "sha256",
    pb.SCRAM_MECHANISM_SHA_512: "sha512",
}
# Kafka's limits. Its clients reject other values.
ITERATIONS_MIN = 4096
ITERATIONS_MAX = 16_384
_SALT_BYTES = 24


def matches(mechanism: Mechanism, stored: ScramCredential, password: str) -> bool:
    """Return True if a password is correct. This is slow, so call it on a thread."""
    data = password.encode(errors="replace")
    salted = hashlib.pbkdf2_hmac(HASH_NAMES[mechanism], data, stored.salt, stored.iterations)
    derived = credential_of(mechanism, stored.iterations, stored.salt, salted)
    return hmac.compare_digest(derived.stored_key, stored.stored_key)


def new_credential(
    mechanism: Mechanism, password: str, stored: ScramCredential | None = None
) -> ScramCredential:
    """Hash a password with a new salt. This takes several milliseconds, so call it on a thread.

    Returns ``stored`` if it is an equally strong hash of the same password, so that the logins with
    it stay valid."""
    if stored and stored.iterations == ITERATIONS_MAX and matches(mechanism, stored, password):
        return stored
    salt = secrets.token_bytes(_SALT_BYTES)
    salted = hashlib.pbkdf2_hmac(HASH_NAMES[mechanism], password.encode(), salt, ITERATIONS_MAX)
    return credential_of(mechanism, ITERATIONS_MAX, salt, salted)


def credential_of(
    mechanism: Mechanism, iterations: int, salt: bytes, salted_password: bytes
) -> ScramCredential:
    """Derive the stored keys from the result of PBKDF2.

    No password gives a result of the wrong length, but a SCRAM client needs only the result, and a
    short one could be guessed. So it gets keys of zeros, with which no client can log in."""
    name = HASH_NAMES[mechanism]
    if len(salted_password) != (size := hashlib.new(name).digest_size):
        return ScramCredential(iterations, salt, bytes(size), bytes(size))
    stored_key = hashlib.new(name, hmac.digest(salted_password, b"Client Key", name)).digest()
    server_key = hmac.digest(salted_password, b"Server Key", name)
    return ScramCredential(iterations, salt, stored_key, server_key)
