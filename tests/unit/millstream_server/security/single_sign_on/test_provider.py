"""A broker validates the metadata of the identity provider."""

import asyncio
import json
from unittest.mock import Mock

import pytest

from millstream_server.security.config import JwtConfig
from millstream_server.security.single_sign_on.provider import (
    _PENDING_MAX,
    Endpoints,
    IdentityProvider,
)
from tests.fakes.identity_provider import Provider
from tests.fakes.manual_clock import ManualClock

ENDPOINTS = ("authorization_endpoint", "token_endpoint", "jwks_uri", "userinfo_endpoint")


@pytest.fixture
def server():
    with Provider() as running:
        running.issuer = f"http://127.0.0.1:{running.server_port}"
        publish(running)
        yield running


@pytest.fixture
def provider(server):
    jwt = JwtConfig(server.issuer, "", "sub", "", "", "", 0)
    config = Mock(jwt=jwt, client_id="a", client_secret_file="", scopes=("openid",))
    provider = IdentityProvider(config, ManualClock())
    yield provider
    provider.stop()


def publish(server, **changes):
    server.body = json.dumps(
        dict.fromkeys(("issuer", *ENDPOINTS), server.issuer) | changes
    ).encode()


async def begin(provider, *, switch_account=False):
    return await provider.authorization_url("/", "state", "v", switch_account=switch_account)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"issuer": "https://issuer.invalid"}, "names its issuer 'https://issuer.invalid'"),
        ({"authorization_endpoint": "javascript:void(0)"}, "must be an https URL"),
        *(({name: "http://issuer.invalid"}, f"{name} must be an https URL") for name in ENDPOINTS),
        ({"jwks_uri": None}, "metadata is invalid"),
        ({"padding": "x" * 1024 * 1024}, "discovery endpoint"),
    ],
)
async def test_unusable_metadata_is_reported(server, provider, change, message):
    publish(server, **change)
    with pytest.raises(ValueError, match=message):
        await begin(provider)


async def test_a_redirect_of_the_provider_is_not_followed(server, provider):
    server.status = 302
    server.headers = {"Location": f"{server.issuer}/elsewhere"}
    with pytest.raises(ValueError, match="HTTP status 302"):
        await begin(provider)
    assert len(server.requests) == 1


async def test_the_logins_that_wait_for_the_provider_are_limited(provider):
    await begin(provider)
    logins = (provider.claims("code", "/", "v") for _ in range(_PENDING_MAX + 1))
    errors = await asyncio.gather(*logins, return_exceptions=True)
    assert sum("too many logins" in str(error) for error in errors) == 1


@pytest.mark.parametrize(
    ("supported", "prompt"), [(None, "login"), (["login", "select_account"], "select_account")]
)
async def test_switching_accounts_uses_a_supported_prompt(server, provider, supported, prompt):
    publish(server, prompt_values_supported=supported)
    assert "prompt" not in await begin(provider)
    assert f"prompt={prompt}" in await begin(provider, switch_account=True)


def test_google_gets_the_prompt_that_it_does_not_list():
    assert Endpoints("https://accounts.google.com", "", "", "").account_prompt == "select_account"
