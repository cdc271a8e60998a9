"""Searches topics without an event loop."""

import time
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from datetime import timedelta, tzinfo
from types import TracebackType
from typing import Any, Self, Unpack

from millstream._client.loop_thread import LoopThread
from millstream._client.moments import Time
from millstream._client.options import ClientOptions
from millstream._errors import ClientClosedError
from millstream._fetch.arrow import import_arrow
from millstream._search.arrow import HitBatches
from millstream._search.base import SearchBase
from millstream._search.count_plan import plan_count
from millstream._search.request import add_statistics, counts_request, hits_request
from millstream._search.results import SearchCounts, SearchHit, SearchPage, SearchProgress
from millstream._search.state import SearchState
from millstream._search.stream import SearchStream, new_stream
from millstream.shared.search.extractions import Extractions, extracting_query


class Search(SearchBase):
    """The result of ``search``. Read it once: as hits, as pages or as Arrow batches.

    Leaving the loop closes the search, and so does Ctrl-C. Any thread may call ``close``.
    """

    def __init__(self, stream: SearchStream) -> None:
        super().__init__(stream)
        self._thread = LoopThread()

    def __iter__(self) -> Generator[SearchHit]:
        """Yield the hits in order."""
        with closing(self._read()) as pages:
            for page in pages:
                yield from self._hits_of(page)

    def pages(self) -> Generator[SearchPage]:
        """Yield every response of the broker, including those that only report progress."""
        with closing(self._read()) as pages:
            for page in pages:
                self._deliver()
                yield page

    def arrow_batches(self, *, with_bytes: bool = False) -> Any:
        """Return the hits as a ``pyarrow.RecordBatchReader``, which is an iterator of batches.

        Its ``schema`` is the same for every search, except that ``fields`` adds a column of that
        name with a JSON object. Raises ImportError without pyarrow.

        ``with_bytes`` adds the columns ``value_bytes``, which has the value wherever ``line``
        differs from it, and ``decoded_key``. Without it, a value that is not UTF-8 logs a warning,
        or raises InvalidRequestError if it names a schema but cannot be decoded.
        """
        batches = HitBatches(with_fields=self._stream.state.has_fields, with_bytes=with_bytes)
        return import_arrow().RecordBatchReader.from_batches(batches.schema, self._batches(batches))

    def _batches(self, batches: HitBatches) -> Generator[Any]:
        with closing(self._read()) as pages:
            for page in pages:
                batch = batches.convert(page.hits)
                self._deliver()
                if batch is not None:
                    yield batch

    def _read(self) -> Generator[SearchPage]:
        self._begin()
        try:
            while (page := self._thread.run(self._stream.read())) is not None:
                self._progress = page.progress
                yield page
        except ClientClosedError:
            if not self._is_closed:
                raise
        finally:
            self.close()

    def close(self) -> None:
        """Cancel the search, which stops its loop. It is safe to call this more than once."""
        self._is_closed = True
        if self._has_begun:
            self._thread.end(self._stream.close())

    def __enter__(self) -> Self:
        """Return the search."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Cancel the search."""
        self.close()


def search(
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
) -> Search:
    """Find the records that match a query, sorted by time across all topics and partitions.

    The search begins when its result is read. If its broker fails, it continues on another broker,
    and no hit is lost or repeated.

    Args:
        topics: Topic names or glob patterns.
        query: Such as ``service=shop level>=error``. An empty query matches every record.
        since: The earliest timestamp: a datetime, an age as a timedelta, milliseconds since the
            Unix epoch, or text such as ``"1h"`` or ``"yesterday 14:00"``.
        until: The end of the time range (exclusive), in the same forms.
        extract: Patterns such as ``"took <ms> ms"``, which define fields for this search.
        extract_regex: The same as RE2 expressions with named groups.
        newest_first: Return the newest hits first.
        limit: The maximum number of hits among the stored records.
        follow: After the stored records, wait for new hits. With ``limit=0``, return only those.
        cursor: Continue after the ``cursor`` of an earlier search.
        highlight: Set ``SearchHit.matches``.
        interpret: Have the brokers send each hit's core fields. False speeds up a search with many
            hits, but ``core_fields`` and Arrow batches then raise InvalidRequestError.
        fields: The names for ``SearchHit.parsed_fields``, as in a query, or ``"*"`` for all.
        allow_partial: Do not raise IncompleteSearchError. Check ``progress.failures`` instead.
        settings: The settings that every client has, such as ``bootstrap_servers``.

    Raises InvalidRequestError or InvalidConfigError. Reading the result may also raise
    QuerySyntaxError, UnknownTopicError, or the last error if no broker serves the search for
    default.api.timeout.ms. After the last hit, it raises IncompleteSearchError if a partition
    could not be searched. With ``follow``, it logs a warning instead, and it waits for a broker
    without a time limit once it has begun.
    """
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
    return Search(new_stream(SearchState(request, allow_partial=allow_partial), settings))


def search_counts(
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
    """Count the records that match a query, and compute statistics. No records are transferred.

    The groups are sorted by time bucket, and then by ``top_by``. Empty groups are omitted.
    The other arguments and the errors are those of ``search``.

    Args:
        by: Up to four fields to group by, named as in a query.
        stats: Statistics for each group, such as ``"p95(duration_ms),avg(bytes)"``. The functions
            are sum, avg, min, max, distinct, occurrences, median, and any percentile.
        top: Return only this many values of ``by``, ranked over the whole time range.
        top_by: ``"count"``, or the statistic that ranks the groups, largest first.
        allow_cut: If there are too many groups, return the top values and log a warning, instead
            of raising RequestTooLargeError. ``top`` implies this. See ``SearchCounts.cut``.
        every: The length of a time bucket, as a timedelta or in milliseconds.
        origin: A time at which a bucket begins. The default is the Unix epoch.
        time_zone: Align the buckets to the clock of a zone, such as ``"Europe/Berlin"``, or
            ``"local"`` for this computer. Days begin at midnight and weeks on Monday, also across
            daylight saving time. Each change of the clock costs further searches.
        on_progress: Called with the progress of each response. If the broker fails, the count and
            its progress start again on another broker.
    """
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
        with Search(new_stream(state, settings)) as counting:
            for page in counting.pages():
                progress = plan.joined(page.progress)
                if on_progress is not None:
                    on_progress(progress)
    return plan.counts
