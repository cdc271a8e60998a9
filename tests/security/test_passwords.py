"""The verification of passwords, and the limit on failed logins."""

import asyncio
import hashlib
import hmac
from base64 import b64encode
from types import SimpleNamespace

import pytest

from millstream_server.security.authentication import scram
from millstream_server.security.authentication.login_limiter import (
    CredentialKind,
    LoginAttempt,
    LoginLimiter,
)
from millstream_server.security.authentication.passwords import Passwords
from millstream_server.security.authentication.scram_exchange import ScramExchange


def test_500_concurrent_logins_succeed_and_a_wrong_password_fails():
    mechanism = min(scram.HASH_NAMES)
    stored, passwords = scram.new_credential(mechanism, "right"), Passwords()

    async def log_in():
        attempts = ["right"] * 500 + ["wrong"]
        return await asyncio.gather(
            *(passwords.matches(mechanism, stored, one) for one in attempts)
        )

    assert asyncio.run(log_in()) == [True] * 500 + [False]


def test_distinct_guesses_block_only_their_own_host_and_user():
    limiter = LoginLimiter(SimpleNamespace(monotonic_ms=lambda: 0))
    for guess in [*[0] * 200, *range(1, 10)]:
        assert limiter.allows(LoginAttempt(CredentialKind.PASSWORD, "a", "alice"))
        limiter.failed(LoginAttempt(CredentialKind.PASSWORD, "a", "alice", bytes([guess])))
    assert not limiter.allows(LoginAttempt(CredentialKind.PASSWORD, "a", "alice"))
    assert limiter.allows(LoginAttempt(CredentialKind.PASSWORD, "a", "bob"))
    assert limiter.allows(LoginAttempt(CredentialKind.PASSWORD, "b", "alice"))


@pytest.mark.parametrize("size", [1, 31, 32, 33, 64])
def test_a_salted_password_of_the_wrong_length_can_never_log_in(size):
    """Kafka stores such a value, so Millstream does too. The client here knows the value."""
    salted = b"x" * size
    stored = scram.credential_of(min(scram.HASH_NAMES), 4096, b"salt", salted)
    exchange = ScramExchange("sha256", b"n,,n=ada,r=a", b"b")
    key = hmac.digest(salted, b"Client Key", "sha256")
    signed = b"n=ada,r=a,%b,c=biws,r=ab" % exchange.challenge(stored)
    signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
    proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))
    reply = exchange.verify(stored, b"c=biws,r=ab,p=" + b64encode(proof))
    assert (reply is not None) == (size == 32)
