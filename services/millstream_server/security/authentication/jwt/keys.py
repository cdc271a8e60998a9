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


class KeyName(NamedTuple):
    """The ``kid`` and ``alg`` with which the header of a JWT selects a key."""

    key_id: str | None
    algorithm: str


class KeyIdentity(NamedTuple):
    """Identifies a key across refreshes, even if the provider reuses its id for another key."""

    name: KeyName
    public_bytes: bytes


class Key(NamedTuple):
    """A public key, bound to one algorithm."""

    identity: KeyIdentity
    jwk: PyJWK


def parse_jwks(data: bytes) -> Mapping[KeyName, Key]:
    """Return the usable keys, and skip all others. Raises ValueError if the data is not a JWKS."""
    try:
        document = json.loads(data)
    except (ValueError, RecursionError):
        raise ValueError("the content is not JSON") from None
    if not isinstance(document, dict) or not isinstance(document.get("keys"), list):
        raise ValueError('the content is not a JWKS, because it has no list named "keys"')
    keys: dict[KeyName, Key] = {}
    by_algorithm: dict[str, list[Key]] = defaultdict(list)
    for entry in document["keys"]:
        for key in _keys_of(entry):
            by_algorithm[key.identity.name.algorithm].append(key)
            if key.identity.name.key_id is not None:
                keys.setdefault(key.identity.name, key)
    # A JWT needs no key id if there is no choice. Trying several keys would multiply the work that
    # an unauthenticated client can cause.
    for algorithm, fitting in by_algorithm.items():
        if len(fitting) == 1:
            keys[KeyName(None, algorithm)] = fitting[0]
    return keys


def _keys_of(entry: Any) -> list[Key]:
    """Return a key for each algorithm that an entry of the JWKS allows."""
    try:
        if (
            "d" in entry  # anyone who has read the JWKS could sign with this private key
            or entry.get("use", "sig") != "sig"
            or "verify" not in entry.get("key_ops", ["verify"])
            or not isinstance(entry.get("kid", ""), str)
        ):
            return []
        names = _ALGORITHMS_OF.get((entry.get("kty"), entry.get("crv")), ())
        jwks = [PyJWK(entry, name) for name in names if entry.get("alg", name) == name]
    except (PyJWTError, AttributeError, TypeError, ValueError):
        return []
    return [
        Key(KeyIdentity(KeyName(jwk.key_id, jwk.algorithm_name), _public_bytes(jwk)), jwk)
        for jwk in jwks
        if jwk.key_type != "RSA" or jwk.key.key_size >= _RSA_BITS_MIN
    ]


def _public_bytes(jwk: PyJWK) -> bytes:
    return bytes(jwk.key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))
