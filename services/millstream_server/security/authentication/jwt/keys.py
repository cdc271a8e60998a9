"""Parses a JSON Web Key Set (JWKS, RFC 7517) into the public keys that may verify a JWT."""

import json
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt import PyJWK, PyJWTError

# The algorithms for each key type and curve. All are asymmetric, so that a public key cannot be
# used as an HMAC secret (RFC 8725, section 2.1).
_ALGORITHMS_OF = {
    ("RSA", None): ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    ("EC", "P-256"): ("ES256",),
    ("EC", "P-384"): ("ES384",),
    ("EC", "P-521"): ("ES512",),
    ("OKP", "Ed25519"): ("EdDSA",),
    ("OKP", "Ed448"): ("EdDSA",),
}
ALGORITHMS = tuple(dict.fromkeys(name for names in _ALGORITHMS_OF.values() for name in names))
_RSA_BITS_MIN = 2048
# Limits the length of the log line that lists the skipped entries.
_SKIPPED_MAX = 20
_MALFORMED = "is malformed"


class KeyName(NamedTuple):
    """The ``kid`` and ``alg`` with which the header of a JWT selects a key."""

    key_id: str | None
    algorithm: str


class KeyIdentity(NamedTuple):
    """Identifies a key across refreshes, even if the provider reuses its id for another key."""

    name: KeyName
    public_bytes: bytes


class VerificationKey(NamedTuple):
    """A public key, bound to one algorithm."""

    identity: KeyIdentity
    jwk: PyJWK


class KeySet(NamedTuple):
    """The usable keys of a JWKS, and a description of each entry that was skipped."""

    keys: Mapping[KeyName, VerificationKey]
    skipped: tuple[str, ...]


def parse_jwks(data: bytes) -> KeySet:
    """Raises ValueError if the data is not a JWKS."""
    try:
        document = json.loads(data)
    except (ValueError, RecursionError):
        raise ValueError("the content is not JSON") from None
    if not isinstance(document, dict) or not isinstance(document.get("keys"), list):
        raise ValueError('the content is not a JWKS, because it has no list named "keys"')
    keys: dict[KeyName, VerificationKey] = {}
    by_algorithm: dict[str, list[VerificationKey]] = defaultdict(list)
    skipped = []
    for position, entry in enumerate(document["keys"], 1):
        try:
            usable = _keys_of(entry)
        except ValueError as error:
            key_id = entry.get("kid") if isinstance(entry, dict) else None
            label = repr(key_id[:100]) if key_id and isinstance(key_id, str) else position
            skipped.append(f"key {label} {error}")
            continue
        for key in usable:
            by_algorithm[key.identity.name.algorithm].append(key)
            if key.identity.name.key_id is not None:
                keys.setdefault(key.identity.name, key)
    # A JWT needs no key id if there is no choice. Trying several keys would multiply the work that
    # an unauthenticated client can cause.
    for algorithm, fitting in by_algorithm.items():
        if len(fitting) == 1:
            keys[KeyName(None, algorithm)] = fitting[0]
    return KeySet(keys, tuple(skipped[:_SKIPPED_MAX]))


def _keys_of(entry: Any) -> list[VerificationKey]:
    """Return a key for each algorithm that an entry of the JWKS allows. Raises ValueError with the
    reason why the entry is unusable."""
    if not isinstance(entry, dict):
        raise ValueError(_MALFORMED)
    # Some libraries, such as .NET's, write the members that were never set as null or empty lists.
    members = {name: value for name, value in entry.items() if value not in (None, [])}
    if "d" in members:
        raise ValueError("includes its private key, so anyone who reads the JWKS could sign JWTs")
    if members.get("use", "sig") != "sig":
        raise ValueError('has a "use" other than "sig"')
    try:
        may_verify = "verify" in members.get("key_ops", ["verify"])
        names = _ALGORITHMS_OF.get((members.get("kty", ""), members.get("crv")), ())
        jwks = [PyJWK(members, name) for name in names if members.get("alg", name) == name]
    except (PyJWTError, AttributeError, TypeError, ValueError):
        raise ValueError(_MALFORMED) from None
    if not may_verify:
        raise ValueError('has "key_ops" without "verify"')
    if not isinstance(members.get("kid", ""), str):
        raise ValueError(_MALFORMED)
    if not jwks:
        raise ValueError('has an unsupported "kty", "crv" or "alg"')
    if jwks[0].key_type == "RSA" and jwks[0].key.key_size < _RSA_BITS_MIN:
        raise ValueError(f"has fewer than {_RSA_BITS_MIN} bits")
    return [
        VerificationKey(
            KeyIdentity(KeyName(jwk.key_id, jwk.algorithm_name), _public_bytes(jwk)), jwk
        )
        for jwk in jwks
    ]


def _public_bytes(jwk: PyJWK) -> bytes:
    return bytes(jwk.key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))
