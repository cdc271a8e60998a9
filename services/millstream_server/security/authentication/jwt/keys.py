"""Parses a JSON Web Key Set (JWKS, RFC 7517) into the public keys that may verify a JWT."""

import base64
import json
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

from joserfc.errors import JoseError
from joserfc.jwk import ECKey, OKPKey, RSAKey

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
# The members that hold the public key of each type (RFC 7518, section 6, and RFC 8037).
_NUMBERS_OF = {"RSA": ("n", "e"), "EC": ("x", "y"), "OKP": ("x",)}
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
    jwk: RSAKey | ECKey | OKPKey


class KeySet(NamedTuple):
    """The usable keys of a JWKS, and a description of each entry that was skipped."""

    keys: Mapping[KeyName, VerificationKey]
    skipped: tuple[str, ...]


def parse_jwks(data: bytes) -> KeySet:
    """Raises ValueError if the data is not a JWKS."""
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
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
    except TypeError:
        raise ValueError(_MALFORMED) from None
    if not may_verify:
        raise ValueError('has "key_ops" without "verify"')
    if not isinstance(members.get("kid", ""), str):
        raise ValueError(_MALFORMED)
    allowed = [name for name in names if members.get("alg", name) == name]
    if not allowed:
        raise ValueError('has an unsupported "kty", "crv" or "alg"')
    jwk = _public_key(members)
    return [
        VerificationKey(KeyIdentity(KeyName(members.get("kid"), name), jwk.as_der()), jwk)
        for name in allowed
    ]


def _public_key(members: Mapping[str, Any]) -> RSAKey | ECKey | OKPKey:
    """Import a key of a supported type. Raises ValueError with the reason why it is unusable.

    joserfc receives only the key itself, in canonical form. It would reject a usable key for an odd
    optional member, or because the provider pads its numbers or writes them in plain base64.
    """
    key_type = members["kty"]
    try:
        numbers = {
            name: base64.urlsafe_b64decode(members[name] + "=" * (-len(members[name]) % 4))
            for name in _NUMBERS_OF[key_type]
        }
    except KeyError, TypeError, ValueError:
        raise ValueError(_MALFORMED) from None
    if key_type == "RSA" and int.from_bytes(numbers["n"]).bit_length() < _RSA_BITS_MIN:
        raise ValueError(f"has fewer than {_RSA_BITS_MIN} bits")
    bare: dict[str, Any] = {name: members[name] for name in ("kty", "crv") if name in members}
    for name, number in numbers.items():
        bare[name] = base64.urlsafe_b64encode(number).decode().rstrip("=")
    try:
        if key_type == "RSA":
            return RSAKey.import_key(bare)
        if key_type == "OKP":
            return OKPKey.import_key(bare)
        key = ECKey.import_key(bare)
    except JoseError, ValueError:
        raise ValueError(_MALFORMED) from None
    # Each coordinate has the full size of the curve (RFC 7518, section 6.2.1.2).
    if any(len(number) != (key.curve_key_size + 7) // 8 for number in numbers.values()):
        raise ValueError(_MALFORMED)
    return key
