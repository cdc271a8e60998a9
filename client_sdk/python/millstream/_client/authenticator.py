"""Adds a client's credentials to its calls, and decides what follows when a node rejects them.

If a retry would use another token, the call fails with a retriable error. Otherwise the rejection
is final, and for a growing pause the calls to that node fail without being sent. A client with
wrong credentials therefore neither floods the audit log nor locks its user out.
"""

import asyncio
import base64
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import grpc

from millstream._client.clock import Clock
from millstream._client.config import ClientConfig
from millstream._client.credential_sources import Credential, CredentialSource, TokenFile
from millstream._client.retry import Random, client_backoff
from millstream._client.token_callback import TokenCallback
from millstream._errors.status import CREDENTIALS_PENDING_KEY
from millstream.shared.backoff import Backoff
from millstream.shared.secrets import plaintext_problem
from millstream.transport.client_call import ClientCall
from millstream.transport.header_fields import Fields

_UNAUTHENTICATED = grpc.StatusCode.UNAUTHENTICATED
_PENDING = [(CREDENTIALS_PENDING_KEY.encode(), b"true")]
# The first and the longest pause after a final rejection.
_PAUSE_MS = (1_000, 10_000)

Proceed = Callable[[ClientCall], None]


@dataclass(slots=True)
class _Rejection:
    credential: Credential
    reason: str
    backoff: Backoff = field(repr=False)
    until_ms: int = 0


class Authenticator:
    """The credentials of one client. Use it only from the client's event loop."""

    def __init__(self, config: ClientConfig, clock: Clock, random: Random) -> None:
        self._config = config
        self._clock = clock
        self._random = random
        self._source = _source_of(config, clock, random)
        # The last final rejection by each address.
        self._rejections: dict[str, _Rejection] = {}
        # The calls that wait for the token callback.
        self._waiting: dict[ClientCall, tuple[str, Proceed]] = {}

    def start(self) -> None:
        """Obtain the first credential, or begin to. Raises InvalidConfigError."""
        self._source.start(self._resume)

    def stop(self) -> None:
        """Stop renewing the credential."""
        self._source.stop()

    @property
    def is_waiting(self) -> bool:
        """True if calls wait for the token callback."""
        return bool(self._waiting)

    def authorize(self, address: str, call: ClientCall, proceed: Proceed) -> None:
        """Add the credential to a call and pass the call to ``proceed``, or fail it."""
        if self._config.guards_plaintext and (problem := plaintext_problem(address)):
            _fail(call, problem, [])
            return
        rejection = self._rejections.get(address)
        if rejection is not None and self._clock.monotonic_ms() >= rejection.until_ms:
            self._source.renew(rejection.credential)
            rejection = None
        credential = self._source.current()
        if credential is None and self._source.problem:
            _fail(call, self._source.problem, _PENDING)
        elif credential is None:
            self._waiting[call] = address, proceed
            call.add_done_callback(self._forget)
        elif rejection is not None and rejection.credential is credential:
            _fail(call, rejection.reason, [])
        else:
            call.authorize(credential.header, partial(self._on_response, address, credential))
            proceed(call)

    def _forget(self, call: ClientCall) -> None:
        self._waiting.pop(call, None)

    def _resume(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for call, (address, proceed) in waiting.items():
            self.authorize(address, call, proceed)

    def _on_response(
        self, address: str, credential: Credential, code: grpc.StatusCode, reason: str
    ) -> Fields:
        """Record a node's response to a credential. Returns fields to add to the trailers."""
        if code is not _UNAUTHENTICATED:
            credential.is_replacement = False
            self._rejections.pop(address, None)
            return []
        if self._source.replace(credential):
            return _PENDING
        now_ms = self._clock.monotonic_ms()
        last = self._rejections.get(address)
        if last is None or now_ms >= last.until_ms or last.credential is not credential:
            backoff = client_backoff(*_PAUSE_MS, self._random) if last is None else last.backoff
            until_ms = now_ms + backoff.next_whole_ms()
            self._rejections[address] = _Rejection(credential, reason, backoff, until_ms)
        return []


def _fail(call: ClientCall, reason: str, trailers: Fields) -> None:
    """Fail a call once its caller has the call object."""
    asyncio.get_running_loop().call_soon(call.fail, _UNAUTHENTICATED, reason, trailers)


def _source_of(config: ClientConfig, clock: Clock, random: Random) -> CredentialSource:
    if config.token_callback is not None:
        return TokenCallback(config.token_callback, config.request_timeout_ms, clock, random)
    if config.token_file:
        return TokenFile(config.token_file)
    # Kafka clients send a token as the password of the user "token".
    if config.token or config.username == "token":
        return CredentialSource(f"Bearer {config.token or config.password}")
    if config.username:
        pair = f"{config.username}:{config.password}".encode()
        return CredentialSource(f"Basic {base64.b64encode(pair).decode()}")
    return CredentialSource()
