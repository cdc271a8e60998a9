"""Reads a signed token in its compact form (RFC 7515), and verifies the signature.

joserfc supplies the keys and the algorithms. Its parser is not used, because it rejects the padding
that some issuers send, and warns about every token with the algorithm EdDSA.
"""

import base64
import json
from typing import Any

from joserfc.jwa import JWS_ALGORITHMS

from millstream_server.security.authentication.jwt.keys import ALGORITHMS, KeyName, VerificationKey

_VERIFIERS = {one.name: one for one in JWS_ALGORITHMS if one.name in ALGORITHMS}


class WrongSignatureError(ValueError):
    """The token was not signed with the given key."""


class SignedToken:
    """A JWT or an ID token. Errors are ValueErrors that call it ``noun``, and never quote it."""

    def __init__(self, text: str, noun: str) -> None:
        self._noun = noun
        try:
            header, self._payload, self._signature = map(_decoded, text.split("."))
        except ValueError:
            raise self._malformed() from None
        self._signed = text.rpartition(".")[0].encode()
        #: Nothing in the header can be trusted before ``verified_claims`` has returned.
        self.header = self._json_object(header)
        if _needs_extension(self.header) or not isinstance(self.header.get("kid", ""), str):
            raise self._malformed()
        if self.header.get("alg") not in ALGORITHMS:
            raise ValueError(f"the {noun}'s algorithm must be one of {', '.join(ALGORITHMS)}")
        #: The key that the token asks for. Headers that carry a key or its URL are ignored.
        self.key_name = KeyName(self.header.get("kid"), self.header["alg"])

    def verified_claims(self, key: VerificationKey) -> dict[str, Any]:
        """Check the signature, and return the claims, whose values the caller must check."""
        algorithm = key.identity.name.algorithm
        if algorithm != self.key_name.algorithm:
            raise self._malformed()
        if not _VERIFIERS[algorithm].verify(self._signed, self._signature, key.jwk):
            raise WrongSignatureError(f"the {self._noun}'s signature is wrong")
        return self._json_object(self._payload)

    def _json_object(self, data: bytes) -> dict[str, Any]:
        try:
            value = json.loads(data)
        except ValueError, RecursionError:
            raise self._malformed() from None
        if not isinstance(value, dict):
            raise self._malformed()
        return value

    def _malformed(self) -> ValueError:
        return ValueError(f"the {self._noun} is malformed")


def _needs_extension(header: dict[str, Any]) -> bool:
    """Whether the token depends on an unsupported extension (RFC 7515, section 4.1.11).

    ``b64`` may only confirm that the payload is encoded (RFC 7797, section 7).
    """
    if "crit" in header:
        return header["crit"] != ["b64"] or header.get("b64") is not True
    return header.get("b64") is False


def _decoded(segment: str) -> bytes:
    """Decode canonical base64url, with or without padding. Raises ValueError for other text."""
    data = base64.urlsafe_b64decode(segment + "=" * (-len(segment) % 4))
    canonical = base64.urlsafe_b64encode(data).decode()
    if segment not in (canonical, canonical.rstrip("=")):
        raise ValueError("the segment is not base64url")
    return data
