"""Password logins against an image that is behind the quorum."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.authentication import scram
from millstream_server.security.authentication.login_limiter import LoginLimiter
from millstream_server.security.authentication.password_logins import PasswordLogins


def test_a_new_password_works_after_a_catch_up_and_until_it_is_deleted():
    mechanism, caller, credentials = min(scram.HASH_NAMES), Caller("", "127.0.0.1"), {}
    new = {("alice", mechanism): scram.new_credential(mechanism, "right")}
    plane = Mock(image=Mock(security=Mock(credentials=credentials)))
    images = Mock(confirm=AsyncMock(side_effect=lambda: credentials.update(new)))
    logins = PasswordLogins(
        plane, images, LoginLimiter(Mock(monotonic_ms=lambda: 0)), Mock(), b"key"
    )
    login = asyncio.run(logins.with_password(caller, "alice", "right"))
    for user in ("alice", "unknown"):
        with pytest.raises(ServiceError, match="the user name or the password is wrong"):
            asyncio.run(logins.with_password(caller, user, "wrong"))
    assert not logins.problem_of(login)
    credentials.clear()
    assert logins.problem_of(login)


async def test_a_login_can_be_retried_if_its_password_is_set_meanwhile():
    mechanism, caller = min(scram.HASH_NAMES), Caller("", "127.0.0.1")
    credentials = {("alice", mechanism): scram.new_credential(mechanism, "same")}
    plane = Mock(image=Mock(security=Mock(credentials=credentials)))
    limiter = LoginLimiter(Mock(monotonic_ms=lambda: 0))
    logins = PasswordLogins(plane, AsyncMock(), limiter, Mock(), b"key")
    begun = await logins.scram_credential(caller, "alice", mechanism)
    credentials["alice", mechanism] = scram.new_credential(mechanism, "same")
    with pytest.raises(ServiceError) as raised:
        await logins.scram_login(caller, begun, is_proved=True)
    assert raised.value.reason is Reason.UNAVAILABLE
