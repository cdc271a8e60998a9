"""Prepares a standing query once, for the scans of all partitions and rounds. No I/O."""

from collections.abc import Collection, Iterable
from functools import lru_cache

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import standing_scan_pb2 as pb
from millstream_server.logs.derived_fields.fields import derived_field, field_named
from millstream_server.logs.fields.extraction.names import TOPIC
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.language.parser import split_positions
from millstream_server.search.language.positions import everywhere
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counting.columns import counted_fields
from millstream_server.search.scan.counting.internal_names import with_internal_names
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.record_block import fields_named_by
from millstream_server.search.scan.row_filter import RowFilter
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.term import Term


class QueryPlan:
    """The filter of a query, and the fields that it reads."""

    def __init__(self, wanted: ScanFilter, fields: tuple[str, ...], statistic: str) -> None:
        self.positions, rest = split_positions(wanted.text)
        self.filter = wanted = wanted._replace(text=rest)
        self.term, prefilter = compiled(wanted)
        self.row_filter = RowFilter(self.term, prefilter)
        self.filtered_names = fields_named_by(self.term)
        counting = SearchCounting(fields=fields, statistics=[statistic] if statistic else [])
        counting = with_internal_names(counting, wanted.text)
        self.grouped_names = list(counting.fields)
        self.grouped_fields = list(map(field_named, counting.fields))
        self.statistics = list(counting.statistics)
        self.counted_names, self.number_names = counted_fields(counting)
        #: True if a line's topic or position can change the result.
        self.reads_topic = (
            _reads_topic(self.term)
            or TOPIC in self.counted_names
            or self.positions is not everywhere
        )


_cached_plan = lru_cache(maxsize=1024)(QueryPlan)


def plan_of(asked: pb.StandingCount, parsers: ParserSet) -> QueryPlan:
    """Return a shared plan. Raises ValueError if the query or its statistic is invalid."""
    wanted = ScanFilter(asked.query, parsers=parsers)
    return _cached_plan(wanted, tuple(asked.fields), asked.statistic)


def shared_names(names_of_queries: Iterable[Collection[str]]) -> list[str]:
    """Return the fields that queries can share. Each query derives the others from its own hits."""
    names = {name for names in names_of_queries for name in names}
    return sorted(name for name in names if not derived_field(name))


def _reads_topic(term: Term | None) -> bool:
    """Unlike ``Term.conditions``, this includes the members of pasted JSON."""
    if isinstance(term, AllOf | AnyOf):
        return any(map(_reads_topic, term.terms))
    if isinstance(term, Not):
        return _reads_topic(term.term)
    return isinstance(term, FieldTerm) and term.field.name == TOPIC
