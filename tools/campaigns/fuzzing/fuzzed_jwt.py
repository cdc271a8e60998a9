"""The target of ``make campaign NAME=fuzz`` for JWTs."""

import json
from contextlib import suppress

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from jwt.algorithms import OKPAlgorithm
from jwt.utils import base64url_encode

from millstream_server.security.authentication.jwt.keys import parse_jwks
from millstream_server.security.authentication.jwt.verification import key_name_of, login_of
from millstream_server.security.config import JwtConfig

SEED = b'{"alg":"EdDSA","kid":"a"}\n{"iss":"i","aud":["a"],"sub":"app","nbf":1,"exp":2.5}'
_CONFIG = JwtConfig("i", "a", "sub", "", "", "", 0)
_SIGNER = Ed25519PrivateKey.generate()
_JWKS = {"keys": [OKPAlgorithm.to_jwk(_SIGNER.public_key(), as_dict=True)]}
(_KEY,) = parse_jwks(json.dumps(_JWKS).encode()).keys.values()


def check_jwt(data: bytes) -> None:
    """Verify the input as a JWT. A fuzzer cannot guess a signature, so also sign the first line as
    a header and the rest as claims. Only ValueError may be raised."""
    header, _, claims = data.partition(b"\n")
    signed = base64url_encode(header) + b"." + base64url_encode(claims)
    for raw in (data, signed + b"." + base64url_encode(_SIGNER.sign(signed))):
        with suppress(ValueError):
            token = raw.decode(errors="replace")
            hash(key_name_of(token))
            login = login_of(token, _KEY, _CONFIG, 0)
            assert login.user
            assert 0 < login.expires_at_ms < 2**63
