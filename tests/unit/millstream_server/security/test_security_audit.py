"""The audit lines about failed logins."""

from unittest.mock import patch

import pytest
from prometheus_client import CollectorRegistry

from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security import audit
from millstream_server.security.authentication.tokens import new_token

CALLER = Caller("", "10.0.0.1")


@pytest.mark.parametrize("secret", [new_token()[1], "the admin token"], ids=["api", "admin"])
async def test_a_token_in_place_of_the_user_name_is_not_logged(secret):
    with patch.object(audit, "_log") as log:
        lines = audit.SecurityAudit(CollectorRegistry(), lambda text: text == "the admin token")
        lines.login_failed(CALLER, "password", secret, "wrong")
    assert log.warning.call_args.kwargs["who"] == "(a token)"


async def test_a_flood_of_failed_logins_is_limited_and_does_not_hide_a_denial():
    with patch.object(audit, "_log") as log:
        lines = audit.SecurityAudit(CollectorRegistry())
        for number in range(3 * audit.LINES_MAX):
            lines.login_failed(CALLER, "password", f"user-{number}", "wrong")
        lines.denied(CALLER, "Publish", "WRITE", "topic 'a'", enforced=True)
    events = [call.args[0] for call in log.warning.call_args_list]
    assert events == ["login failed"] * audit.LINES_MAX + ["access denied"]
