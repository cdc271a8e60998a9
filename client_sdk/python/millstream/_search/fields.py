"""Lists the fields of the lines that match a query."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Unpack

from millstream._client.moments import Time
from millstream._client.options import ClientOptions
from millstream._search.listing import ListingSearch, OnProgress
from millstream._search.request import fields_request
from millstream._search.results import policies_from_proto
from millstream.shared.search.extractions import Extractions, extracting_query
from millstream.v1.search_service_pb2 import ListFieldsResponse


@dataclass(frozen=True, slots=True)
class FieldValue:
    """A value of a field. Values are grouped and abbreviated as in ``search_counts``."""

    value: str
    #: The number of lines with this value.
    count: int
    #: The true number is at most this much higher than ``count``.
    count_error: int
    #: The query ``(QUERY) CONDITION`` finds exactly the lines with this value.
    condition: str


@dataclass(frozen=True, slots=True)
class FieldSummary:
    """One field of the matching lines."""

    #: The name, as ``search_counts`` takes it.
    name: str
    #: The name as a query spells it, in quotes if necessary.
    query_name: str
    #: Among ``string``, ``number``, ``boolean``, ``null`` and ``array``, the most frequent first.
    types: tuple[str, ...]
    #: The number of lines in which the field has a value other than null.
    lines: int
    #: The true number is at most this much higher than ``lines``. Zero unless fields were omitted.
    lines_error: int
    #: ``lines`` as a share of all matching lines, from 0 to 1.
    coverage: float
    #: The most frequent values.
    values: tuple[FieldValue, ...]
    #: The number of distinct values. It is a lower bound unless ``count_error`` is zero.
    distinct_values: int
    #: Zero unless rare values were discarded. No value lost more than this number of lines.
    count_error: int


@dataclass(frozen=True, slots=True)
class FieldList:
    """The result of ``search_fields``. Iterating yields its fields."""

    #: Sorted by descending coverage, and then by name.
    fields: tuple[FieldSummary, ...]
    #: The number of matching lines.
    total_lines: int
    #: Zero if all fields are listed. Otherwise, no omitted field is in more lines than this.
    omitted_field_lines: int
    #: As in ``SearchProgress``.
    removing_policies: dict[str, str] = field(default_factory=dict, hash=False)

    def __iter__(self) -> Iterator[FieldSummary]:
        """Yield the fields."""
        return iter(self.fields)

    def __len__(self) -> int:
        """Return the number of fields."""
        return len(self.fields)


def search_fields(
    topics: str | Iterable[str],
    query: str = "",
    *,
    since: Time | None = None,
    until: Time | None = None,
    extract: Extractions = (),
    extract_regex: Extractions = (),
    top: int = 5,
    fields: str | Iterable[str] = (),
    value_contains: str = "",
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> FieldList:
    """List the fields of the lines that match a query, with their most frequent values.

    The brokers read every matching line, and list up to 1,000 fields. The other arguments and the
    errors are those of ``search_counts``.

    Args:
        top: The number of values for each field, up to 1,000. With zero, no values are counted.
        fields: List only these fields.
        value_contains: Count only the values that contain this text, in any letter case.
    """
    query = extracting_query(query, extract, extract_regex)
    request = fields_request(
        topics, query, since=since, until=until, top=top, fields=fields, part=value_contains
    )
    responses = ListingSearch(request, allow_partial=allow_partial).run(on_progress, settings)
    return _list_from_proto(responses[-1])


async def async_search_fields(
    topics: str | Iterable[str],
    query: str = "",
    *,
    since: Time | None = None,
    until: Time | None = None,
    extract: Extractions = (),
    extract_regex: Extractions = (),
    top: int = 5,
    fields: str | Iterable[str] = (),
    value_contains: str = "",
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> FieldList:
    """Like ``search_fields``, but for asyncio."""
    query = extracting_query(query, extract, extract_regex)
    request = fields_request(
        topics, query, since=since, until=until, top=top, fields=fields, part=value_contains
    )
    responses = await ListingSearch(request, allow_partial=allow_partial).run_async(
        on_progress, settings
    )
    return _list_from_proto(responses[-1])


def _list_from_proto(response: ListFieldsResponse) -> FieldList:
    listed = response.list
    fields = tuple(
        FieldSummary(
            name=summary.name,
            query_name=summary.query_name,
            types=tuple(summary.types),
            lines=summary.lines,
            lines_error=summary.lines_error,
            coverage=summary.lines / listed.total_lines,
            values=tuple(
                FieldValue(value.value, value.count, value.count_error, value.condition)
                for value in summary.values
            ),
            distinct_values=summary.distinct_values,
            count_error=summary.count_error,
        )
        for summary in listed.fields
    )
    policies = policies_from_proto(response.progress)
    return FieldList(fields, listed.total_lines, listed.omitted_field_lines, policies)
