"""Gives the names in a count the meaning that they have in its query."""

from copy import deepcopy

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.search.language.parser import extractions_in
from millstream_server.search.statistics.names import parse_statistic, with_field


def with_internal_names(counting: SearchCounting, query: str) -> SearchCounting:
    """Return a count for a scan, in which derived fields have their internal names. Raises
    ValueError if the query or a statistic is invalid."""
    extractions = extractions_in(query)
    renamed = deepcopy(counting)
    renamed.fields[:] = [field_for(name, extractions).name for name in counting.fields]
    for index, text in enumerate(counting.statistics):
        name = parse_statistic(text).field
        internal_name = field_for(name, extractions).name
        if internal_name != name:
            renamed.statistics[index] = with_field(text, internal_name)
    return renamed
