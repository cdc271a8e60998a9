"""Concurrent guesses of a password gain nothing over consecutive ones."""

from types import SimpleNamespace
from unittest.mock import create_autospec

import pytest

from millstream.v1.security_service_pb2 import SCRAM_MECHANISM_SHA_256 as MECHANISM
from millstream_metadata.security_state import ScramCredential
from millstream_protocol.errors import ServiceError
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.audit import SecurityAudit
from millstream_server.security.authentication.login_limiter import (
    LIMITED,
    CredentialKind,
    LoginAttempt,
    LoginLimiter,
)
from millstream_server.security.authentication.password_logins import PasswordLogins
from tests.fakes.manual_clock import ManualClock

CALLER = Caller("", "ipv4:127.0.0.1:4711")


async def test_a_correct_guess_is_rejected_if_the_limit_was_reached_during_its_login():
    credentials = {("ann", MECHANISM): ScramCredential(4096, b"salt", b"stored", b"server")}
    image = SimpleNamespace(security=SimpleNamespace(credentials=credentials))
    limiter = LoginLimiter(ManualClock())
    images, audit = (create_autospec(kind, instance=True) for kind in (FreshImages, SecurityAudit))
    logins = PasswordLogins(SimpleNamespace(image=image), images, limiter, audit, b"decoy")
    credential = await logins.scram_credential(CALLER, "ann", MECHANISM)

    wrong_guess = LoginAttempt(CredentialKind.SCRAM, CALLER.host, "ann")
    while limiter.allows(wrong_guess):
        limiter.failed(wrong_guess)
    with pytest.raises(ServiceError, match=LIMITED):
        await logins.scram_login(CALLER, credential, is_proved=True)
