"""The SASL mechanisms."""

import secrets
from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.sasl.messages import parse_bearer, parse_plain
from millstream_server.runtime.rpc.callers import Caller, Login
from millstream_server.security.authentication import scram
from millstream_server.security.authentication.authenticator import Authenticator
from millstream_server.security.authentication.password_logins import UserCredential
from millstream_server.security.authentication.scram_exchange import ScramExchange


class Mechanism(Protocol):
    """The server's side of one login."""

    async def step(self, message: bytes) -> tuple[bytes, Login | None]:
        """Return the reply to a message, and the login once it is complete. Raises ServiceError
        like ``Authenticator``, and ValueError for an invalid message."""


class _Plain:
    def __init__(self, authenticator: Authenticator, caller: Caller) -> None:
        self._authenticator = authenticator
        self._caller = caller

    async def step(self, message: bytes) -> tuple[bytes, Login | None]:
        user, password = parse_plain(message)
        return b"", await self._authenticator.with_name(self._caller, user, password)


class _Scram:
    def __init__(self, kind: scram.Mechanism, authenticator: Authenticator, caller: Caller) -> None:
        self._kind = kind
        self._passwords = authenticator.passwords
        self._caller = caller
        self._begun: tuple[ScramExchange, UserCredential] | None = None

    async def step(self, message: bytes) -> tuple[bytes, Login | None]:
        passwords = self._passwords
        caller = self._caller
        if self._begun is None:
            nonce = secrets.token_hex(16).encode()
            exchange = ScramExchange(scram.HASH_NAMES[self._kind], message, nonce)
            credential = await passwords.scram_credential(caller, exchange.user, self._kind)
            self._begun = exchange, credential
            return exchange.challenge(credential.stored), None
        exchange, credential = self._begun
        reply = exchange.verify(credential.stored, message)
        login = await passwords.scram_login(caller, credential, is_proved=reply is not None)
        return reply or b"", login


class _Bearer:
    def __init__(self, authenticator: Authenticator, caller: Caller) -> None:
        self._authenticator = authenticator
        self._caller = caller
        self._failure: ServiceError | None = None

    async def step(self, message: bytes) -> tuple[bytes, Login | None]:
        if self._failure is not None:
            raise self._failure
        authzid, token = parse_bearer(message)
        try:
            login = await self._authenticator.with_token(self._caller, token)
        except ServiceError as error:
            if error.reason is not Reason.UNAUTHENTICATED:
                raise
            # RFC 7628: the login fails after the client has acknowledged this challenge.
            self._failure = error
            return b'{"status":"invalid_token"}', None
        if authzid not in ("", login.user):
            raise ValueError("the authorization id must be empty or equal to the token's user")
        return b"", login


MECHANISMS: Mapping[str, Callable[[Authenticator, Caller], Mechanism]] = {
    "PLAIN": _Plain,
    "SCRAM-SHA-256": partial(_Scram, pb.SCRAM_MECHANISM_SHA_256),
    "SCRAM-SHA-512": partial(_Scram, pb.SCRAM_MECHANISM_SHA_512),
    "OAUTHBEARER": _Bearer,
}
