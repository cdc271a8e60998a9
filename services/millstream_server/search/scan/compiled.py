"""Keeps the recent queries of a worker ready for scanning. No I/O."""

from functools import lru_cache

from millstream_server.search.language.erasure_query import ErasureQuery
from millstream_server.search.language.parser import parse_query
from millstream_server.search.language.plans import ERASURE_PREFIX, PLAN_PREFIX
from millstream_server.search.language.terms import Term
from millstream_server.search.scan.needles import Prefilter


@lru_cache(maxsize=64)
def compiled(text: str) -> tuple[Term | None, Prefilter]:
    """Return a query, which is None if it is empty, and its prefilter. Raises QueryError."""
    query: Term | None
    if text.startswith(PLAN_PREFIX):
        from millstream_server.search.logql.pipeline.pipeline import pipeline_for

        query = pipeline_for(text.removeprefix(PLAN_PREFIX))
    elif text.startswith(ERASURE_PREFIX):
        query = ErasureQuery.of_plan(text)
    else:
        query = parse_query(text)
    return query, Prefilter(query.required() if query else ())
