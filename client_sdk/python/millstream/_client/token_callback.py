"""Obtains tokens from the application's ``token_callback``, and renews them in the background."""

import asyncio
import contextlib
import inspect
import traceback
from collections.abc import Callable
from concurrent.futures import Future
from datetime import datetime
from typing import Any

from millstream._client.clock import Clock
from millstream._client.credential_sources import Credential, CredentialSource
from millstream._client.retry import Random, client_backoff
from millstream._loggers import get_logger
from millstream._threads import BackgroundThread
from millstream.shared.secrets import TOKEN_RULE, is_token

_log = get_logger("millstream.reach")
# A token is renewed after this part of its lifetime, as with Kafka's
# sasl.login.refresh.window.factor.
_RENEWAL_FACTOR = 0.8
_RENEWAL_S_MIN = 1.0
_BACKOFF_MS = (100, 10_000)
# A thread cannot be cancelled, so callbacks that never return would otherwise accumulate.
_THREADS_MAX = 4
# An expiry before the year 2001 is a duration, which would cause a renewal every second.
_EXPIRY_S_MIN = 1e9
# A later expiry, such as ``datetime.max``, means that the token does not expire.
_EXPIRY_S_MAX = 1e11


class _CallbackError(Exception):
    """The callback gave no usable token. The message contains no secret."""


class SharedCallback:
    """A callback for clients that replace one another. A new client begins with the last token, so
    that it causes no request to the identity provider."""

    def __init__(self, function: Callable[[], Any]) -> None:
        self.function = function
        #: The last token that no node has rejected, and its expiry.
        self.last: tuple[str, float | None] | None = None

    def __call__(self) -> Any:
        """Call the application's function."""
        return self.function()


class TokenCallback(CredentialSource):
    """Calls the callback at the start, before the token expires, and after a rejection."""

    def __init__(
        self, callback: Callable[[], Any], timeout_ms: int, clock: Clock, random: Random
    ) -> None:
        super().__init__()
        self._credential = None
        self._shared = (
            callback if isinstance(callback, SharedCallback) else SharedCallback(callback)
        )
        self._callback = self._shared.function
        self._timeout_s = timeout_ms / 1000
        self._clock = clock
        self._backoff = client_backoff(*_BACKOFF_MS, random)
        self._rejected = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._threads: list[BackgroundThread] = []

    def start(self, on_change: Callable[[], None]) -> None:
        """Start the task that obtains and renews tokens."""
        self._task = asyncio.create_task(self._keep_fresh(on_change), name="millstream-token")

    def stop(self) -> None:
        """Cancel the renewal of tokens."""
        if self._task is not None:
            self._task.cancel()

    def replace(self, rejected: Credential) -> bool:
        """Obtain another token. If the replacement is rejected too, the rejection is final."""
        if rejected.is_replacement and rejected is self._credential:
            return False
        self.renew(rejected)
        return True

    def renew(self, rejected: Credential) -> None:
        """Discard the rejected token, unless it was already replaced, and obtain another."""
        if rejected is self._credential:
            self._credential = self._shared.last = None
            self._rejected.set()

    async def _keep_fresh(self, on_change: Callable[[], None]) -> None:
        inherited = self._shared.last
        if inherited is not None and (inherited[1] or _EXPIRY_S_MAX) <= self._clock.wall_s():
            inherited = None
        while True:
            try:
                token, expires_at_s = inherited or _parse(await self._call())
            except _CallbackError as error:
                if str(error) != self.problem:
                    _log.warning("%s; retrying", error)
                self.problem = str(error)
                on_change()
                await asyncio.sleep(self._backoff.next_whole_ms() / 1000)
                continue
            self._shared.last, inherited = (token, expires_at_s), None
            self._backoff.reset()
            self.problem = ""
            self._credential = Credential(f"Bearer {token}", self._rejected.is_set())
            self._rejected.clear()
            on_change()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._renewal_s(expires_at_s)):
                    await self._rejected.wait()

    def _renewal_s(self, expires_at_s: float | None) -> float | None:
        """A token that seems to have expired is still used, because clocks may differ."""
        if expires_at_s is None:
            return None
        lifetime_s = expires_at_s - self._clock.wall_s()
        return max(_RENEWAL_S_MIN, _RENEWAL_FACTOR * lifetime_s)

    async def _call(self) -> object:
        limit = asyncio.timeout(self._timeout_s)
        try:
            async with limit:
                if inspect.iscoroutinefunction(self._callback):
                    return await self._callback()
                result = await asyncio.wrap_future(self._call_in_thread())
                return await result if inspect.isawaitable(result) else result
        except _CallbackError:
            raise
        except asyncio.CancelledError as error:
            if self._task is None or self._task.cancelling():
                raise
            raise _failure(error) from None  # the callback awaited a task that was cancelled
        except (Exception, SystemExit) as error:  # noqa: BLE001 - whatever the application raises
            if limit.expired():
                text = "token_callback did not return within request.timeout.ms"
                raise _CallbackError(text) from None
            raise _failure(error) from None

    def _call_in_thread(self) -> Future[object]:
        """Use a daemon thread, because a thread pool would delay the exit of the process."""
        result: Future[object] = Future()
        result.set_running_or_notify_cancel()

        def run() -> None:
            try:
                result.set_result(self._callback())
            except BaseException as error:  # noqa: BLE001 - whatever the application raises
                result.set_exception(_failure(error))

        self._threads = [thread for thread in self._threads if not thread.has_finished]
        if len(self._threads) >= _THREADS_MAX:
            raise _CallbackError(f"the last {_THREADS_MAX} calls of token_callback are blocked")
        thread = BackgroundThread(run, "millstream-token")
        try:
            thread.start()
            self._threads.append(thread)
        except RuntimeError:  # Python starts no more threads while the program exits
            run()
        return result


def _failure(error: BaseException) -> _CallbackError:
    """Describe an exception without its message, which may quote a request or a response."""
    place = traceback.extract_tb(error.__traceback__)[-1]
    kind = type(error).__name__
    return _CallbackError(f"token_callback raised {kind} at {place.filename}:{place.lineno}")


def _parse(result: object) -> tuple[str, float | None]:
    """Return the token, and its expiry in seconds since the Unix epoch."""
    token, expiry = result if isinstance(result, tuple) and len(result) == 2 else (result, None)
    if isinstance(expiry, datetime):
        expiry = _timestamp(expiry)
    is_time = expiry is None or (isinstance(expiry, int | float) and expiry >= _EXPIRY_S_MIN)
    if not isinstance(token, str) or not is_time:
        raise _CallbackError(
            "token_callback must return a string, or a pair of a string and its expiry "
            "(a datetime, or seconds since the Unix epoch, and not a duration)"
        )
    if not is_token(token.strip()):
        raise _CallbackError(f"token_callback must return a token that is {TOKEN_RULE}")
    return token.strip(), None if expiry is None or expiry >= _EXPIRY_S_MAX else expiry


def _timestamp(moment: datetime) -> float:
    try:
        return moment.timestamp()
    except OverflowError, OSError, ValueError:  # the local time of ``datetime.min`` or ``max``
        return _EXPIRY_S_MAX if moment.year > 2001 else 0
