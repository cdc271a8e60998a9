"""Keeps the keys of the JWKS up to date."""

import asyncio
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.authentication.jwt.keys import Key, KeyIdentity, KeyName, parse_jwks
from millstream_server.security.authentication.jwt.source import read_jwks, tls_context
from millstream_server.security.config import JwtConfig

_log = structlog.get_logger()
_TIMEOUT_S = 5.0
#: The minimum time from the end of a refresh to one that an unknown key or a failure causes.
PAUSE_MS = 5_000
_WARNING_PERIOD_MS = 60_000
# These limit the memory that unauthenticated clients can hold.
_WAITING_MAX = 128
_UNKNOWN_MAX = 1024


class KeyCache:
    """The keys of the last JWKS that could be loaded. Runs on the event loop."""

    def __init__(self, config: JwtConfig, clock: Clock) -> None:
        """Raises ValueError if a file in the settings is unusable."""
        self._config = config
        self._clock = clock
        # For log lines. The query of a URL may contain an API key.
        self._source = config.jwks_file or config.jwks_url.partition("?")[0]
        self._keys: Mapping[KeyName, Key] = {}
        self._identities: frozenset[KeyIdentity] = frozenset()
        # With its own thread, a name lookup that hangs cannot delay any other work.
        self._thread = ThreadPoolExecutor(1, "jwks")
        self._refreshing: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_running = False
        self._paused_until_ms = 0
        self._waiting = 0
        # Refreshes are numbered. These are the last that began, and the last that succeeded.
        self._begun = self._succeeded = 0
        # For the hash of each unknown name, the last refresh that began before its first use.
        self._unknown: dict[int, int] = {}
        # When the current failure was last logged; None if the last refresh succeeded.
        self._warned_ms: int | None = None
        self._check_files()

    def start(self) -> None:
        """Load the JWKS in the background, now and periodically."""
        self._is_running = True
        self._begin_refresh()

    def stop(self) -> None:
        """Stop loading the JWKS."""
        self._is_running = False
        for pending in (self._timer, self._refreshing):
            if pending is not None:
                pending.cancel()
        self._thread.shutdown(wait=False, cancel_futures=True)

    @property
    def is_failing(self) -> bool:
        """True if the last attempt to load the JWKS failed."""
        return self._warned_ms is not None

    def has(self, identity: KeyIdentity) -> bool:
        """Return True if a key is still in the JWKS."""
        return identity in self._identities

    async def find(self, name: KeyName) -> Key:
        """Return a key, after a refresh if it is unknown and the rate limit allows one.

        Clients treat a rejection as final, and the key may be newer than the cache. So this raises
        ValueError only if the key is missing from a JWKS that was requested after the key's first
        use, and a retriable ServiceError until then."""
        if name in self._keys:
            return self._keys[name]
        first_use = self._unknown.setdefault(hash(name), self._begun)
        while len(self._unknown) > _UNKNOWN_MAX:
            del self._unknown[next(iter(self._unknown))]
        if self._clock.monotonic_ms() >= self._paused_until_ms:
            self._begin_refresh()
        if self._refreshing is not None and self._waiting < _WAITING_MAX:
            self._waiting += 1
            try:
                await asyncio.wait([self._refreshing])
            finally:
                self._waiting -= 1
        if name in self._keys:
            return self._keys[name]
        if self._succeeded > first_use:
            raise ValueError("the JWKS has no key for the JWT's key id and algorithm")
        problem = "cannot load" if self.is_failing else "has not loaded"
        message = f"the node {problem} the JWT's key from the JWKS; try again later"
        raise ServiceError(Reason.UNAVAILABLE, message, indeterminate=False)

    def _check_files(self) -> None:
        config = self._config
        try:
            if config.jwks_file:
                self._use(self._load())
                if not self._keys:
                    raise ValueError("it has no usable public key")
            elif config.jwks_ca_file:
                tls_context(config)
        except (OSError, ValueError) as error:
            setting = "jwt.jwks.file" if config.jwks_file else "jwt.jwks.ca.file"
            path = config.jwks_file or config.jwks_ca_file
            raise ValueError(f"cannot use {setting} {path}: {_reason_of(error)}") from None

    def _begin_refresh(self) -> None:
        if self._is_running and self._refreshing is None:
            if self._timer is not None:
                self._timer.cancel()
            self._begun += 1
            self._refreshing = asyncio.create_task(self._refresh(), name="jwks")

    async def _refresh(self) -> None:
        loop = asyncio.get_running_loop()
        delay_ms = min(PAUSE_MS, self._config.jwks_refresh_ms)
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                keys = await loop.run_in_executor(self._thread, self._load)
        except (OSError, ValueError) as error:
            self._warn(_reason_of(error))
        else:
            self._use(keys)
            self._succeeded, self._warned_ms = self._begun, None
            delay_ms = self._config.jwks_refresh_ms
        finally:
            self._refreshing = None
            self._paused_until_ms = self._clock.monotonic_ms() + PAUSE_MS
            if self._is_running:
                self._timer = loop.call_later(delay_ms / 1000, self._begin_refresh)

    def _load(self) -> Mapping[KeyName, Key]:
        return parse_jwks(read_jwks(self._config, _TIMEOUT_S))

    def _use(self, keys: Mapping[KeyName, Key]) -> None:
        """An empty JWKS applies too, so that a provider can withdraw its only key."""
        identities = frozenset(key.identity for key in keys.values())
        if not keys:
            _log.warning("the JWKS has no usable public key", source=self._source)
        elif identities != self._identities or self._warned_ms is not None:
            key_ids = sorted({identity.name.key_id or "" for identity in identities})
            _log.info("JWKS loaded", source=self._source, key_ids=key_ids)
        for name in self._keys.keys() - keys.keys():
            self._unknown[hash(name)] = 0  # a removed key needs no further refresh as proof
        self._keys, self._identities = keys, identities
        for name in keys:
            self._unknown.pop(hash(name), None)

    def _warn(self, reason: str) -> None:
        now_ms = self._clock.monotonic_ms()
        if self._warned_ms is None or now_ms - self._warned_ms >= _WARNING_PERIOD_MS:
            self._warned_ms = now_ms
            effect = "the previous keys stay in use" if self._keys else "JWT logins fail"
            _log.warning("cannot load the JWKS", source=self._source, reason=reason, effect=effect)


def _reason_of(error: OSError | ValueError) -> str:
    if isinstance(error, TimeoutError):
        return f"there was no complete response within {_TIMEOUT_S:g} s"
    return (isinstance(error, OSError) and error.strerror) or str(error)
