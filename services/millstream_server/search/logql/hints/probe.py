"""A request for a sample of lines."""

from collections.abc import Callable

from msgspec import Struct

from millstream_server.search.logql.syntax.tree import LogQuery
from millstream_server.search.results.log_entries import LogEntry


class Probe(Struct, frozen=True):
    """A log query whose newest lines may call for a warning."""

    query: LogQuery
    #: Returns the warning for one line, or an empty text.
    warning_for: Callable[[LogEntry], str]
    #: Finds older lines that may call for the warning. It runs if the newest lines do not.
    search: LogQuery | None = None
