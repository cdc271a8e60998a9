"""Turns JWTs into logins. Clients send the same JWT with every call, so the results are cached."""

import hashlib
from collections import OrderedDict

from millstream_server.runtime.rpc.callers import Login
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.authentication.jwt.key_cache import PAUSE_MS, KeyCache
from millstream_server.security.authentication.jwt.keys import KeyIdentity
from millstream_server.security.authentication.jwt.signed_token import WrongSignatureError
from millstream_server.security.authentication.jwt.verification import key_name_of, login_of
from millstream_server.security.config import JwtConfig

_VERIFIED_MAX = 10_000
_REJECTED_MAX = 1024


class JwtLogins:
    """Runs on the event loop. Its owner starts and stops ``keys``."""

    def __init__(self, config: JwtConfig, clock: Clock) -> None:
        """Raises ValueError if a file in the settings is unusable."""
        self._config = config
        self._clock = clock
        self.keys = KeyCache(config, clock)
        # By the hash of the JWT, with the least recently used first.
        self._verified: OrderedDict[bytes, Login] = OrderedDict()
        # The reason for each recent rejection, and the time until which it applies. It expires,
        # because a JWT can become valid: its key may be published, or its ``nbf`` may pass.
        self._rejected: OrderedDict[bytes, tuple[str, int]] = OrderedDict()

    def cached(self, token: str) -> Login | None:
        """Repeat the result of an earlier ``verify``, or return None if there is none that still
        applies. Raises ValueError if the JWT was rejected a moment ago."""
        token_hash = _cache_key(token)
        login = self._verified.get(token_hash)
        if login is not None and not self.problem_of(login):
            self._verified.move_to_end(token_hash)
            return login
        if (rejection := self._rejected.get(token_hash)) is not None:
            reason, until_ms = rejection
            if self._clock.monotonic_ms() < until_ms:
                raise ValueError(reason)
        return None

    async def verify(self, token: str) -> Login:
        """Return the login of a JWT, which may have expired. Raises ValueError if the JWT is
        invalid, and a retriable ServiceError if the node cannot decide now."""
        try:
            login = await self._login_of(token)
        except ValueError as error:
            rejection = str(error), self._clock.monotonic_ms() + PAUSE_MS
            _put(self._rejected, _cache_key(token), rejection, _REJECTED_MAX)
            raise
        _put(self._verified, _cache_key(token), login, _VERIFIED_MAX)
        return login

    async def _login_of(self, token: str) -> Login:
        name = key_name_of(token)
        key = await self.keys.find(name)
        try:
            return login_of(token, key, self._config, self._clock.wall_ms())
        except WrongSignatureError:
            if _cache_key(token) in self._verified:  # its key is older than the cache, not newer
                raise
            replacement = await self.keys.find_replacement(name, key, token)
            if replacement is None:
                raise
        return login_of(token, replacement, self._config, self._clock.wall_ms())

    def problem_of(self, login: Login) -> str:
        """Return why the key of an earlier JWT login is no longer valid, or the empty string."""
        if isinstance(login.credential, KeyIdentity) and not self.keys.has(login.credential):
            return "the JWT's key was removed from the JWKS"
        return ""


def _cache_key(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()


def _put[Result](
    cache: OrderedDict[bytes, Result], key: bytes, result: Result, size_max: int
) -> None:
    cache[key] = result
    cache.move_to_end(key)
    if len(cache) > size_max:
        cache.popitem(last=False)
