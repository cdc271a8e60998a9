"""The names that the identity provider's users cannot have."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from millstream_metadata.image import Image
from millstream_metadata.security_records import changed, snapshot_of
from millstream_metadata.security_state import SecurityState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeSecurity
from millstream_server.runtime.rpc.callers import Caller, Login
from millstream_server.security.authentication.authenticator import Authenticator
from millstream_server.security.authorization.authorizer import Authorizer
from millstream_server.security.config import SecurityConfig
from tests.fakes.manual_clock import ManualClock
from tests.security.secured import acl

ACL = acl("app", "READ", "topic:a")


class Node:
    """An authenticator whose metadata has an ACL for the user ``app``."""

    def __init__(self, **settings):
        state = changed(SecurityState(), ChangeSecurity(acls=[ACL]))
        self.image = Mock(security=state)
        self.plane = AsyncMock(image=self.image)
        self.plane.execute.side_effect = self._execute
        config = SecurityConfig(**settings)
        self.authenticator = Authenticator(config, self.plane, AsyncMock(), ManualClock(), Mock())

    def _execute(self, request):
        self.image.security = changed(self.image.security, request.alter_security.change)
        return Mock()

    async def log_in_with_certificate(self, user):
        self.authenticator.without_credentials(Caller(user, "ipv4:127.0.0.1:5"))
        await asyncio.sleep(0)

    def problem_of_jwt(self, user):
        return self.authenticator.problem_of(Login(user, "jwt"))


async def test_a_certificates_name_is_stored_once_and_closed_until_its_acls_are_deleted():
    node = Node(single_sign_on=True)
    assert node.problem_of_jwt("app") == ""
    for user in ("app", "app", "without-acls"):
        await node.log_in_with_certificate(user)
    assert node.plane.execute.call_count == 1
    assert "a client certificate" in node.problem_of_jwt("app")
    assert changed(SecurityState(), snapshot_of(node.image.security)) == node.image.security
    node.image.security = changed(node.image.security, ChangeSecurity(removed_acls=[ACL]))
    assert node.problem_of_jwt("app") == ""


def test_the_name_of_the_syslog_senders_is_closed():
    assert "syslog.user" in Node(single_sign_on=True, syslog_user="app").problem_of_jwt("app")


async def test_without_single_sign_on_a_jwt_may_name_a_local_user():
    node = Node(super_users=frozenset({"User:app"}))
    await node.log_in_with_certificate("app")
    assert node.problem_of_jwt("app") == ""
    node.plane.execute.assert_not_called()


def test_a_session_ends_if_its_name_has_become_local():
    node = Node(single_sign_on=True, super_users=frozenset({"User:app"}))
    stored = ChangeSecurity(provider_users=[{"name": "app", "expires_at_ms": 2**60}])
    assert "groups have expired" in node.authenticator.problem_of(Login("app", "sso"))
    node.image.security = changed(node.image.security, stored)
    assert "a super user" in node.authenticator.problem_of(Login("app", "sso"))


def test_a_remote_proxy_cannot_make_a_plaintext_connection_private():
    caller = Caller("", "ipv4:127.0.0.1:5", proxy="ipv4:10.0.0.1:5")
    assert not Node().authenticator.is_private(caller)


def test_a_session_from_a_clock_that_was_ahead_is_rejected():
    assert "jumped back" in Node().authenticator.problem_of(Login("app", "sso", issued_at_ms=2**60))


def test_a_name_that_is_already_local_can_get_new_credentials():
    node = Node(single_sign_on=True)
    check = node.authenticator.local_users.check_may_become_local
    node.image.security = changed(SecurityState(), ChangeSecurity(provider_users=[{"name": "app"}]))
    with pytest.raises(ServiceError, match="lock the user out"):
        check("app")
    token = ChangeSecurity(tokens=[{"token": {"user": "app"}}])
    node.image.security = changed(node.image.security, token)
    check("app")


def test_denials_for_other_spellings_do_not_apply_to_the_syslog_senders():
    config = SecurityConfig(issuer="issuer", syslog_user="App")
    authorizer = Authorizer(config, Mock(), Mock(), Mock())
    authorizer.update(Image())
    assert authorizer.index.aliases.folded_names("App") == []
    assert authorizer.index.aliases.folded_names("APP") == ["app"]
