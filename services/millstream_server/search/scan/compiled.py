"""Keeps the recent filters of a worker ready for scanning. No I/O."""

from functools import lru_cache
from typing import NamedTuple

from millstream_server.search.language.erasure_query import ErasureQuery
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.terms.term import Term


class CompiledFilter(NamedTuple):
    """A filter, and the cheap test of raw bytes that precedes it."""

    #: None if every line matches.
    term: Term | None
    prefilter: Prefilter

    @property
    def needs_times(self) -> bool:
        """True if the term reads the ``time_ns`` of lines, which only a LogQL pipeline can."""
        return bool(getattr(self.term, "reads_time", False))


# A scan for alerts has the filters of all rules.
@lru_cache(maxsize=1024)
def compiled(source: ScanFilter) -> CompiledFilter:
    """Compile a filter. Raises QueryError."""
    term: Term | None
    if source.language == "logql":
        from millstream_server.search.logql.pipeline.pipeline import pipeline_for

        term = pipeline_for(source.text, source.parsers.field_names)
    elif source.language == "erasure":
        term = ErasureQuery(source.text, anywhere=source.anywhere)
    else:
        term = parse_query(source.text, source.mentions)
    return CompiledFilter(term, Prefilter(term.required() if term else (), source.parsers))
