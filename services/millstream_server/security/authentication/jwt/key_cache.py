"""Keeps the keys of the JWKS up to date."""

import asyncio
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.http_client import request, tls_context
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.security.authentication.jwt.keys import (
    KeyIdentity,
    KeyName,
    KeySet,
    VerificationKey,
    parse_jwks,
)
from millstream_server.security.config import JwtConfig

_log = structlog.get_logger()
_TIMEOUT_S = 5.0
#: The minimum time from the end of a refresh to one that a JWT or a failure causes.
PAUSE_MS = 5_000
_WARNING_PERIOD_MS = 60_000
# These limit the memory that unauthenticated clients can hold.
_WAITING_MAX = 128
_UNKNOWN_MAX = 1024

JWKS_BYTES_MAX = 1024 * 1024


class KeyCache:
    """The keys of the last JWKS that could be loaded. Runs on the event loop."""

    def __init__(self, config: JwtConfig, clock: Clock) -> None:
        """Raises ValueError if a file in the settings is unusable."""
        self._config = config
        self._clock = clock
        # For log lines. The query of a URL may contain an API key.
        self._source = config.jwks_file or config.jwks_url.partition("?")[0]
        self._keys: Mapping[KeyName, VerificationKey] = {}
        self._identities: frozenset[KeyIdentity] = frozenset()
        self._skipped: tuple[str, ...] = ()
        # With its own thread, a name lookup that hangs cannot delay any other work.
        self._thread = ThreadPoolExecutor(1, "jwks")
        self._refreshing: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_running = False
        self._paused_until_ms = 0
        self._waiting = 0
        # Refreshes are numbered. These are the last that began, and the last that succeeded.
        self._begun = self._succeeded = 0
        # For the hash of each unknown name, and of each JWT with a wrong signature, the last
        # refresh that began before its first use.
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

    async def find(self, name: KeyName) -> VerificationKey:
        """Return a key, after a refresh if it is unknown and the rate limit allows one.

        Clients treat a rejection as final, and the key may be newer than the cache. So this raises
        ValueError only if the key is missing from a JWKS that was requested after the key's first
        use, and a retriable ServiceError until then."""
        if name in self._keys:
            return self._keys[name]
        is_current = await self._refresh_for(hash(name))
        if name in self._keys:
            return self._keys[name]
        if is_current:
            raise ValueError("the JWKS has no key for the JWT's key id and algorithm")
        problem = "cannot load" if self.is_failing else "has not loaded"
        raise _try_again(f"the node {problem} the JWT's key from the JWKS")

    async def find_replacement(
        self, name: KeyName, tried: VerificationKey, token: str
    ) -> VerificationKey | None:
        """Return the key that has replaced a key which does not fit a JWT's signature. Some
        providers give every key the same id, or none.

        As in ``find``, this returns None only if a JWKS that was requested after the JWT's first
        use has no other key, and raises a retriable ServiceError until then."""
        is_current = await self._refresh_for(hash(token))
        if (key := self._keys.get(name)) is not None and key.identity != tried.identity:
            return key
        if is_current:
            return None
        problem = "cannot reload" if self.is_failing else "has not yet reloaded"
        raise _try_again(
            f"the JWT's signature is wrong, unless its key is new: the node {problem} the JWKS"
        )

    async def _refresh_for(self, unknown: int) -> bool:
        """Refresh if the rate limit allows it. Returns True if the keys were requested after the
        first call with this hash."""
        first_use = self._unknown.setdefault(unknown, self._begun)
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
        return self._succeeded > first_use

    def _check_files(self) -> None:
        config = self._config
        try:
            if config.jwks_file:
                self._use(self._load())
                if not self._keys:
                    raise ValueError("; ".join(["it has no usable public key", *self._skipped]))
            elif config.jwks_ca_file:
                tls_context(config.jwks_ca_file)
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

    def _load(self) -> KeySet:
        return parse_jwks(read_jwks(self._config, _TIMEOUT_S))

    def _use(self, key_set: KeySet) -> None:
        """An empty JWKS applies too, so that a provider can withdraw its only key."""
        keys, skipped = key_set
        details = {"source": self._source} | ({"skipped": "; ".join(skipped)} if skipped else {})
        identities = frozenset(key.identity for key in keys.values())
        if not keys:
            _log.warning("the JWKS has no usable public key", **details)
        elif (identities, skipped) != (self._identities, self._skipped) or self.is_failing:
            key_ids = sorted({identity.name.key_id or "" for identity in identities})
            _log.info("JWKS loaded", key_ids=key_ids, **details)
        for name in self._keys.keys() - keys.keys():
            self._unknown[hash(name)] = 0  # a removed key needs no further refresh as proof
        self._keys, self._identities, self._skipped = keys, identities, skipped
        for name in keys:
            self._unknown.pop(hash(name), None)

    def _warn(self, reason: str) -> None:
        now_ms = self._clock.monotonic_ms()
        if self._warned_ms is None or now_ms - self._warned_ms >= _WARNING_PERIOD_MS:
            self._warned_ms = now_ms
            effect = "the previous keys stay in use" if self._keys else "JWT logins fail"
            _log.warning("cannot load the JWKS", source=self._source, reason=reason, effect=effect)


def read_jwks(config: JwtConfig, timeout_s: float) -> bytes:
    """Read the JWKS from its file or URL. Blocks, and raises OSError or ValueError."""
    if config.jwks_file:
        with open(config.jwks_file, "rb") as file:
            content = file.read(JWKS_BYTES_MAX + 1)
    else:
        content = _download(config, timeout_s)
    if len(content) > JWKS_BYTES_MAX:
        raise ValueError(f"the content has more than {JWKS_BYTES_MAX} bytes")
    return content


def _download(config: JwtConfig, timeout_s: float) -> bytes:
    response = request(
        "GET",
        config.jwks_url,
        {"Accept": "application/jwk-set+json, application/json"},
        tls=lambda: tls_context(config.jwks_ca_file),
        timeout_s=timeout_s,
        read_bytes=JWKS_BYTES_MAX + 1,
        # Setting a proxy for notifications must not break the logins of an internal provider.
        use_proxy=False,
    )
    if response.status != HTTPStatus.OK:
        hint = ", and redirects are not followed" if "Location" in response.headers else ""
        raise ValueError(f"the HTTP status is {response.status}{hint}")
    return response.body


def _try_again(problem: str) -> ServiceError:
    return ServiceError(Reason.UNAVAILABLE, f"{problem}; try again later", indeterminate=False)


def _reason_of(error: OSError | ValueError) -> str:
    if isinstance(error, TimeoutError):
        return f"there was no complete response within {_TIMEOUT_S:g} s"
    return (isinstance(error, OSError) and error.strerror) or str(error)
