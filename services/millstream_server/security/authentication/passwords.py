"""Checks passwords against SCRAM credentials without blocking the event loop."""

import asyncio
import hmac
import secrets
from concurrent.futures import ThreadPoolExecutor

from millstream.transport.shielding import shield
from millstream_metadata.security_state import ScramCredential
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.security.authentication import scram

_PENDING_MAX = 128
_CACHED_MAX = 10_000


class Passwords:
    """Runs PBKDF2 once for each combination of a password and a credential."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._pool = ThreadPoolExecutor(2, "password")
        self._pending: dict[bytes, asyncio.Future[bool]] = {}
        self._correct: dict[bytes, None] = {}
        # Kept apart, so that guesses cannot evict the correct passwords.
        self._wrong: dict[bytes, None] = {}

    def fingerprint(self, secret: str) -> bytes:
        """Return a keyed hash that identifies a secret within this process."""
        return hmac.digest(self._key, secret.encode(errors="replace"), "sha256")

    async def matches(
        self, mechanism: scram.Mechanism, stored: ScramCredential, password: str
    ) -> bool:
        """Return True if the password is correct. Raises a retriable ServiceError when busy."""
        key = self.fingerprint(password) + stored.stored_key
        if key in self._correct:
            return True
        if key in self._wrong:
            return False
        if key not in self._pending:
            if len(self._pending) >= _PENDING_MAX:
                message = "too many logins are in progress; try again"
                raise ServiceError(Reason.UNAVAILABLE, message, indeterminate=False)
            loop = asyncio.get_running_loop()
            self._pending[key] = loop.run_in_executor(
                self._pool, scram.matches, mechanism, stored, password
            )
            self._pending[key].add_done_callback(lambda _: self._finish(key))
        return await shield(self._pending[key])

    def _finish(self, key: bytes) -> None:
        cache = self._correct if self._pending.pop(key).result() else self._wrong
        cache[key] = None
        if len(cache) > _CACHED_MAX:
            del cache[next(iter(cache))]
