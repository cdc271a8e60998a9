"""The state that the blocking search and the asyncio search show to their callers."""

from collections.abc import Iterator

from millstream._errors import ClientClosedError
from millstream._search.results import SearchHit, SearchPage, SearchProgress
from millstream._search.stream import SearchStream


class SearchBase:
    """Tracks the results that the caller has received."""

    def __init__(self, stream: SearchStream) -> None:
        self._stream = stream
        self._progress = SearchProgress()
        self._cursor = stream.state.cursor
        self._has_begun = False
        self._is_closed = False

    @property
    def progress(self) -> SearchProgress:
        """The progress in the latest response."""
        return self._progress

    @property
    def cursor(self) -> bytes | None:
        """A value for the ``cursor`` of a new search with the same topics, query and order.

        It advances with the last hit of each page, so it never skips a hit. If the loop stopped
        within a page, the new search returns that page again. None before the first page.
        """
        return self._cursor

    def _begin(self) -> None:
        if self._has_begun or self._is_closed:
            raise ClientClosedError(
                "a search can be read only once; to continue, pass its cursor to a new search"
            )
        self._has_begun = True

    def _deliver(self) -> None:
        """Record that the caller receives the rest of the latest page."""
        self._cursor = self._stream.state.cursor

    def _hits_of(self, page: SearchPage) -> Iterator[SearchHit]:
        if not page.hits:
            self._deliver()
        for hit in page.hits:
            if self._is_closed:
                return
            if hit is page.hits[-1]:
                self._deliver()
            yield hit
