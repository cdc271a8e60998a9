"""Reads the responses of a search, and moves to another broker if the current one fails."""

import asyncio
from typing import Any

import grpc
import grpc.aio

from millstream._client.async_client import AsyncClient
from millstream._client.cluster import ClusterChange
from millstream._client.config import ClientConfig
from millstream._client.connection import AddressBook
from millstream._client.options import ClientOptions
from millstream._client.retry import Attempts
from millstream._client.watch import OVERDUE_MS
from millstream._errors import (
    InvalidRequestError,
    MillstreamError,
    QuerySyntaxError,
    TimedOutError,
    UnavailableError,
    UnsupportedError,
)
from millstream._loggers import get_logger
from millstream._search.results import SearchPage
from millstream._search.state import SearchState

_log = get_logger("millstream.reach")
# A broker responds every 5 s, but at the start it may wait for about 12 s for a partition's leader.
_SILENCE_S = 20.0
_NO_DEADLINE_MS = 1 << 62


class SearchStream:
    """One search, which may take several calls. It connects on the first ``read``."""

    def __init__(self, client: AsyncClient, state: SearchState) -> None:
        self._client = client
        self.state = state
        bootstrap = client.config.bootstrap_servers
        # The watch has its own address, which a throttled search must not change.
        self._addresses = AddressBook(
            bootstrap, client.cluster, int(client.random.uniform(0, 1 << 16))
        )
        self._address = ""
        self._call: Any = None
        self._silence: asyncio.Timeout | None = None
        self._is_fenced = False
        self._has_responded = False
        self._call_has_responded = False
        self._unsupported: set[str] = set()
        client.cluster.subscribe(self._on_cluster_change)

    async def read(self) -> SearchPage | None:
        """Return the next page, or None after the last one. Raises MillstreamError."""
        client = self._client
        if not client.cluster.known:
            await client.start()
            if client.cluster.brokers():
                self._addresses.prefer_known()
        attempts, has_warned = self._attempts(), False
        while True:
            try:
                response = await self._read_once()
                break
            except MillstreamError as failure:
                self._cancel()
                client.check_usable()
                error = self._classified(failure)
            self._addresses.failed(self._address)
            delay_ms = attempts.delay_ms(error, client.now_ms(), idempotent=True)
            # The watch reports a cluster that cannot be reached. A broker may end a working call
            # to make the client retry the call, for example after a change of the ACLs.
            is_rejected = client.watch.error is None and not self._call_has_responded
            if self._addresses.all_failed and is_rejected and not has_warned:
                has_warned = True
                _log.warning("no broker can serve the search, retrying: %s", error.message)
            await asyncio.sleep(delay_ms / 1000)
        if has_warned:
            _log.info("the search has resumed")
        if response is None:
            self.state.check_complete()
            return None
        self._has_responded = self._call_has_responded = True
        self._addresses.answered()
        client.reachability.answered(self._address)
        return self.state.take(response)

    async def close(self) -> None:
        """Cancel the call and close all connections. It is safe to call this more than once."""
        if self._silence is not None:
            self._interrupt()
        elif not self._client.left_behind:
            self._cancel()
        await self._client.close()

    def _attempts(self) -> Attempts:
        """Limit the wait for one response. A tail that has begun waits for as long as it takes."""
        client = self._client
        deadline_ms = client.now_ms() + client.config.default_api_timeout_ms
        return Attempts(
            deadline_ms=(
                _NO_DEADLINE_MS if self.state.follows and self._has_responded else deadline_ms
            ),
            retries=client.config.retries,
            backoff=client.backoff(),
        )

    async def _read_once(self) -> Any:
        client = self._client
        client.check_usable()
        if self._call is None or self._is_fenced:
            self._open()
        loop = asyncio.get_running_loop()
        overdue = loop.call_later(OVERDUE_MS / 1000, client.watch.response_overdue)
        try:
            async with asyncio.timeout(_SILENCE_S) as self._silence:
                response = await self._call.read()
        except grpc.RpcError as error:
            raise client.reachability.error(self._address, error) from None
        except TimeoutError:
            raise TimedOutError(f"{self._address} stopped responding to the search") from None
        finally:
            self._silence = None
            overdue.cancel()
        if isinstance(response, self.state.response_type):
            return response
        if self.state.follows:
            raise UnavailableError(f"{self._address} closed the search")
        return None

    def _open(self) -> None:
        self._cancel()
        self._address, self._is_fenced = self._addresses.current(), False
        self._call_has_responded = False
        request = self.state.begin_call()
        multicallable: Any = self._client.channel(self._address).unary_stream(
            f"/millstream.v1.SearchService/{self.state.method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=self.state.response_type.FromString,
        )
        self._call = multicallable(request)

    def _cancel(self) -> None:
        if self._call is not None:
            self._call.cancel()
            self._call = None

    def _interrupt(self) -> None:
        """Fail the read that is in progress."""
        if self._silence is not None and not self._silence.expired():
            self._silence.reschedule(asyncio.get_running_loop().time())

    def _on_cluster_change(self, change: ClusterChange) -> None:
        """Leave a fenced broker, which may be frozen."""
        if any(node.address == self._address for node in change.fenced_nodes):
            self._is_fenced = True
            self._interrupt()

    def _classified(self, error: MillstreamError) -> MillstreamError:
        """Return a more specific error, if there is one."""
        if isinstance(error, InvalidRequestError) and "position" in error.details:
            return QuerySyntaxError(error.message, details=error.details)
        if isinstance(error, UnsupportedError):
            # A bootstrap address need not belong to a broker, so every broker gets an attempt.
            self._unsupported.add(self._address)
            brokers = self._client.cluster.brokers()
            error.retriable = any(node.address not in self._unsupported for node in brokers)
        return error


def new_stream(state: SearchState, settings: ClientOptions) -> SearchStream:
    """Return a stream with a client of its own. Raises InvalidConfigError."""
    return SearchStream(AsyncClient(ClientConfig.resolve(**settings)), state)
