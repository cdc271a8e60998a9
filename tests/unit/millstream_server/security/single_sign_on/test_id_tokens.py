"""The checks of an ID token, and the settings of single sign-on."""

import pytest

from millstream_server.node.config import NodeConfig
from millstream_server.node.config.settings import single_sign_on_config
from millstream_server.security.authentication.jwt.keys import parse_jwks
from millstream_server.security.single_sign_on.id_tokens import nonce_of, verified_claims
from tests.fakes.identity_provider import AUDIENCE, ISSUER, Signer, jwks_of

SIGNER = Signer("key")
SETTINGS = {"authentication.mode": "required", "jwt.issuer": ISSUER, "sso.client.id": AUDIENCE}
CONFIG = single_sign_on_config(NodeConfig.model_validate(SETTINGS))
CLAIMS = {"iat": 1000, "exp": 2000, "nonce": nonce_of("verifier")}


def verify(token):
    return verified_claims(token, parse_jwks(jwks_of(SIGNER.jwk)), "verifier", CONFIG, 1_000_000)


def test_a_valid_id_token_gives_its_claims():
    assert verify(SIGNER.sign(**CLAIMS))["sub"] == "app"


@pytest.mark.parametrize(
    ("claims", "message"),
    [
        ({"iss": f"{ISSUER}/"}, "issuer"),
        ({"aud": "other"}, "another audience"),
        ({"aud": [AUDIENCE, "other"]}, "another audience"),
        ({"nonce": None}, "nonce"),
        ({"nonce": nonce_of("another verifier")}, "nonce"),
        ({"exp": 900}, "expired"),
        ({"exp": None}, "'exp' is missing"),
        ({"exp": "never"}, "'exp' is missing or invalid"),
        ({"nbf": 1500}, "not valid yet"),
        ({"sub": None}, "'sub' is missing"),
    ],
)
def test_a_wrong_claim_is_rejected(claims, message):
    with pytest.raises(ValueError, match=message):
        verify(SIGNER.sign(**CLAIMS | claims))


@pytest.mark.parametrize(
    ("token", "message"),
    [
        (Signer("key").sign(**CLAIMS), "signature is wrong"),
        (Signer("other").sign(**CLAIMS), "no usable key"),
        ("eyJhbGciOiJub25lIn0.e30.", "algorithm must be"),
        ("text", "malformed"),
    ],
    ids=["other key", "other key id", "unsigned", "text"],
)
def test_a_token_that_the_provider_has_not_signed_is_rejected(token, message):
    with pytest.raises(ValueError, match=message):
        verify(token)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"jwt.issuer": "http://id.example.com"}, "needs the provider's URL"),
        ({"jwt.audience": f"other, {AUDIENCE}"}, "would accept ID tokens"),
        ({"jwt.jwks.url": f"{ISSUER}/keys"}, "set jwt.issuer and jwt.audience"),
        ({"sso.client.id": "", "sso.client.secret.file": "a"}, "needs sso.client.id"),
    ],
)
def test_unsafe_settings_are_rejected(settings, message):
    with pytest.raises(ValueError, match=message):
        NodeConfig.model_validate(SETTINGS | settings)
