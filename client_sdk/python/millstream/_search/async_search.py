"""Searches topics from asyncio code."""

import time
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import aclosing
from datetime import timedelta, tzinfo
from types import TracebackType
from typing import Any, Self, Unpack

from millstream._client.moments import Time
from millstream._client.options import ClientOptions
from millstream._errors import ClientClosedError
from millstream._search.arrow import HitBatches
from millstream._search.base import SearchBase
from millstream._search.count_plan import plan_count
from millstream._search.request import add_statistics, counts_request, hits_request
from millstream._search.results import SearchCounts, SearchHit, SearchPage, SearchProgress
from millstream._search.state import SearchState
from millstream._search.stream import new_stream
from millstream.shared.search.extractions import Extractions, extracting_query


class AsyncSearch(SearchBase):
    """The result of ``async_search``. Read it once: as hits, as pages or as Arrow batches.

    Leaving the loop or cancelling its task closes the search.
    """

    async def __aiter__(self) -> AsyncGenerator[SearchHit]:
        """Yield the hits in order."""
        async with aclosing(self._read()) as pages:
            async for page in pages:
                for hit in self._hits_of(page):
                    yield hit

    async def pages(self) -> AsyncGenerator[SearchPage]:
        """Yield every response of the broker, including those that only report progress."""
        async with aclosing(self._read()) as pages:
            async for page in pages:
                self._deliver()
                yield page

    async def arrow_batches(self, *, with_bytes: bool = False) -> AsyncGenerator[Any]:
        """Yield the hits as ``pyarrow.RecordBatch`` objects, which all have the same schema.

        ``with_bytes`` is the same as in ``Search.arrow_batches``.
        """
        batches = HitBatches(with_fields=self._stream.state.has_fields, with_bytes=with_bytes)
        async with aclosing(self._read()) as pages:
            async for page in pages:
                batch = batches.convert(page.hits)
                self._deliver()
                if batch is not None:
                    yield batch

    async def _read(self) -> AsyncGenerator[SearchPage]:
        self._begin()
        try:
            while not self._is_closed and (page := await self._stream.read()) is not None:
                self._progress = page.progress
                yield page
        except ClientClosedError:
            if not self._is_closed:
                raise
        finally:
            await self.close()

    async def close(self) -> None:
        """Cancel the search, which stops its loop. It is safe to call this more than once."""
        self._is_closed = True
        await self._stream.close()

    async def __aenter__(self) -> Self:
        """Return the search."""
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Cancel the search."""
        await self.close()


def async_search(
    topics: str | Iterable[str],
    query: str = "",
    *,
    since: Time | None = None,
    until: Time | None = None,
    extract: Extractions = (),
    extract_regex: Extractions = (),
    newest_first: bool = False,
    limit: int | None = None,
    follow: bool = False,
    cursor: bytes | None = None,
    highlight: bool = False,
    interpret: bool = True,
    fields: str | Iterable[str] = (),
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> AsyncSearch:
    """Like ``search``, but for ``async for`` and ``async with``. Do not await the result."""
    query = extracting_query(query, extract, extract_regex)
    request = hits_request(
        topics,
        query,
        since=since,
        until=until,
        newest_first=newest_first,
        limit=limit,
        follow=follow,
        cursor=cursor,
        highlight=highlight,
        interpret=interpret,
        fields=fields,
    )
    return AsyncSearch(new_stream(SearchState(request, allow_partial=allow_partial), settings))


async def async_search_counts(
    topics: str | Iterable[str],
    query: str = "",
    *,
    by: str | Iterable[str] = (),
    stats: str | Iterable[str] = (),
    top: int | None = None,
    top_by: str = "count",
    allow_cut: bool = False,
    every: timedelta | int | None = None,
    origin: Time | None = None,
    time_zone: str | tzinfo | None = None,
    since: Time | None = None,
    until: Time | None = None,
    extract: Extractions = (),
    extract_regex: Extractions = (),
    on_progress: Callable[[SearchProgress], object] | None = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> SearchCounts:
    """Like ``search_counts``, but for asyncio."""
    query = extracting_query(query, extract, extract_regex)
    request = counts_request(
        topics, query, by=by, every=every, origin=origin, since=since, until=until
    )
    add_statistics(request.count, stats, top=top, top_by=top_by, allow_cut=allow_cut)
    plan = plan_count(
        request,
        time_zone=time_zone,
        origin=origin,
        until=until,
        now_ms=time.time_ns() // 1_000_000,
        allow_partial=allow_partial,
    )
    for state in plan.searches():
        async with aclosing(AsyncSearch(new_stream(state, settings)).pages()) as pages:
            async for page in pages:
                progress = plan.joined(page.progress)
                if on_progress is not None:
                    on_progress(progress)
    return plan.counts
