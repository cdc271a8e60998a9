"""The types in which applications receive the results of a search."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, NamedTuple

from millstream._errors import InvalidRequestError
from millstream._errors.status import code_of
from millstream._fetch.records import Headers
from millstream._search.core_fields import (
    CoreFields,
    core_fields_from_proto,
    event_fields,
    json_object,
)
from millstream.v1 import search_service_pb2 as pb

if TYPE_CHECKING:
    from millstream.v1.group_coordinator_service_pb2 import DecodedExcerpt


class DecodedData(NamedTuple):
    """A key or value that names a schema of the registry."""

    # The content as JSON, or None if there is a problem. A key that is one string has no quotes.
    text: str | None
    # Zero if the record names an unknown GUID.
    schema_id: int
    # Why the bytes cannot be decoded.
    problem: str = ""


class _HitTuple(NamedTuple):
    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    leader_epoch: int
    # The pieces of text that matched. Empty without `highlight`.
    matches: tuple[str, ...] = ()


class SearchHit(_HitTuple):
    """A record that matches the query. It has the fields of a ``ConsumerRecord``."""

    #: None unless the key, or the value, names a schema. ``key`` and ``value`` keep their bytes.
    decoded_key: DecodedData | None = None
    decoded_value: DecodedData | None = None
    #: The value has a schema, or the topic has ``search.mode=events``. An event has no level or
    #: other core fields: all its fields are in ``json()``.
    is_event: bool = False
    # The broker's `LogLine`. It is outside the tuple, because programs unpack and compare hits. It
    # is serialized, because a part of a response would keep the whole response in memory.
    _line: bytes | None = None
    _parsed_fields: tuple[tuple[str, str], ...] = ()

    @property
    def timestamp(self) -> int:
        """Kafka's name for ``timestamp_ms``."""
        return self.timestamp_ms

    @property
    def text(self) -> str:
        """The value as text, which is JSON if it has a schema. Otherwise, invalid UTF-8 is replaced
        with U+FFFD, and a null value is empty."""
        if self.decoded_value and self.decoded_value.text is not None:
            return self.decoded_value.text
        return (self.value or b"").decode("utf-8", "replace")

    def json(self) -> dict[str, Any] | None:
        """Parse ``text``. Returns None if it is not a JSON object. In an event, a number whose
        digits do not fit into a float is a Decimal."""
        return json_object(self.text, is_exact=self.is_event)

    def parsed_fields(self) -> dict[str, str]:
        """Return those of the search's ``fields`` that the line has, whatever its format."""
        return dict(self._parsed_fields)

    def core_fields(self) -> CoreFields:
        """Return the level, message, service and other core fields, whichever sender wrote them.

        The broker finds them, so this raises InvalidRequestError after ``interpret=False``. If the
        record is too large to be sent together with its fields, the whole text is the message.
        """
        if self._line is None and not self.is_event:
            raise InvalidRequestError(
                "this hit has no core fields, because they come from the broker: search without "
                "interpret=False, or read the line with text or json()"
            )
        line = pb.LogLine.FromString(self._line or b"")
        if self.is_event:
            return event_fields(self.text, line.other_json, self.timestamp_ms)
        return core_fields_from_proto(line, self.text, self.timestamp_ms)


@dataclass(frozen=True, slots=True)
class SearchFailure:
    """A partition whose hits may be missing."""

    topic: str
    partition: int
    # The name of the reason, as in `MillstreamError.code`.
    error: str
    message: str
    # The search will not return the missing hits, even if it follows new records.
    permanent: bool = False

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}: {self.message or self.error}"


@dataclass(frozen=True, slots=True)
class SearchCut:
    """Describes the series, or combinations of values, that a count omits. The figures of the
    returned groups are complete."""

    returned_series: int
    # None if there were too many series to count.
    total_series: int | None
    # No omitted series ranks higher than a returned one.
    ranking_is_exact: bool
    # No omitted series has a larger value of `top_by`. None if none has a value.
    omitted_max: float | None
    # The same facts as sentences for people.
    message: str


@dataclass(frozen=True, slots=True)
class SearchProgress:
    """How far a search has come. Times are in milliseconds since the Unix epoch."""

    partitions_total: int = 0
    # The number of partitions whose hits have all been returned or counted.
    partitions_done: int = 0
    bytes_searched: int = 0
    # An estimate. It drops without a scan when the time index excludes a part of a log.
    bytes_remaining: int = 0
    # All hits that sort before this timestamp have been returned. None: not known.
    reached_ms: int | None = None
    # The partitions that could not be searched completely.
    failures: tuple[SearchFailure, ...] = ()
    # The search of the stored records has finished, and the hits are now new records.
    following: bool = False
    # The search stopped at its limit, and there may be more hits.
    limit_reached: bool = False
    # The time range, as the broker resolved it.
    since_ms: int | None = None
    until_ms: int | None = None
    # Sentences about parts of the query that probably do not mean what was intended.
    hints: tuple[str, ...] = ()
    # The hints about negated terms. Such a mistake causes too many hits instead of too few.
    negated_hints: tuple[str, ...] = ()
    # While following, the warnings about the open transactions that the search waits for.
    transaction_hints: tuple[str, ...] = ()
    # The hints that say why the query cannot work on some lines, such as a field that none has.
    warnings: tuple[str, ...] = ()
    # A sentence about each policy that may have dropped or sampled matching lines, by its name. The
    # empty name stands for former policies that the cluster no longer remembers.
    removing_policies: dict[str, str] = field(default_factory=dict, hash=False)
    # The number of hits that a count has found so far.
    counted_hits: int = 0
    # The hints that do not put the result in doubt, such as how to make the search faster.
    notes: tuple[str, ...] = ()


class SearchPage(NamedTuple):
    """One response of the broker. A page without hits only reports progress."""

    hits: list[SearchHit]
    progress: SearchProgress


@dataclass(frozen=True, slots=True)
class SearchCount:
    """The number of hits in one group. A line with an array is in the group of each element."""

    # The value of each field in `by`. It is empty for records without the field, and for null in an
    # event. An event's empty text is named `""`.
    values: tuple[str, ...]
    # The start of the time bucket in milliseconds since the Unix epoch. None without `every`.
    bucket_start_ms: int | None
    count: int
    # The query `(QUERY) CONDITION` finds exactly these hits.
    condition: str = field(default="", compare=False, repr=False)
    # The number of hits in all groups of the time bucket, with each line counted once.
    bucket_total: int | None = field(default=None, compare=False, repr=False)
    # Each statistic under its name in `stats`. None if the group has no numbers in the field.
    stats: dict[str, int | float | None] = field(default_factory=dict, hash=False)
    # The relative error of each statistic that is an estimate.
    relative_errors: dict[str, float] = field(default_factory=dict, compare=False)
    # The number of values that were not numbers, for each statistic that skipped any.
    skipped: dict[str, int] = field(default_factory=dict, compare=False)
    # With `time_zone`, an opaque name that all spellings of the values share.
    series: str = field(default="", compare=False, repr=False)
    # All digits of each sum, minimum or maximum that the float in `stats` has rounded.
    decimals: dict[str, Decimal] = field(default_factory=dict, compare=False)
    # Like `values`, with None for no value, and with an event's empty text as it is.
    nullable_values: tuple[str | None, ...] = field(default=(), compare=False, repr=False)

    def __repr__(self) -> str:
        names = ["values", "bucket_start_ms", "count"]
        optional = "stats", "decimals", "relative_errors", "skipped"
        names += [name for name in optional if getattr(self, name)]
        return f"SearchCount({', '.join(f'{name}={getattr(self, name)!r}' for name in names)})"


class SearchCounts(list[SearchCount]):
    """The groups of a count."""

    #: None if the list has all groups.
    cut: SearchCut | None = None
    #: As in ``SearchProgress``.
    removing_policies: Mapping[str, str] = MappingProxyType({})


def hit_from_proto(hit: pb.SearchHit, *, is_interpreted: bool) -> SearchHit:
    """Convert a hit from its Protobuf message. ``is_interpreted`` comes from the request."""
    record = hit.record
    converted = SearchHit(
        hit.topic,
        record.partition,
        record.offset,
        record.timestamp_ms,
        _optional(record, "key"),
        _optional(record, "value"),
        tuple([(header.name, _optional(header, "value")) for header in record.headers]),
        record.leader_epoch,
        tuple(hit.matches),
    )
    if hit.HasField("decoded_key"):
        converted.decoded_key = decoded_from_proto(hit.decoded_key)
    if hit.HasField("decoded_value"):
        converted.decoded_value = decoded_from_proto(hit.decoded_value)
    if hit.is_event:
        converted.is_event = True
    if hit.fields:
        converted._parsed_fields = tuple(sorted(hit.fields.items()))
    if is_interpreted:  # The line is empty if the broker has omitted it from a huge hit.
        converted._line = hit.line.SerializeToString()
    return converted


def decoded_from_proto(data: "pb.DecodedData | DecodedExcerpt") -> DecodedData:
    """Convert a decoded key or value, or its beginning."""
    return DecodedData(None if data.problem else data.text, data.schema_id, data.problem)


def progress_from_proto(progress: pb.SearchProgress) -> SearchProgress:
    """Convert the progress from its Protobuf message."""
    return SearchProgress(
        progress.partitions_total,
        progress.partitions_done,
        progress.bytes_searched,
        progress.bytes_remaining,
        _optional(progress, "reached_ms"),
        tuple(
            SearchFailure(gap.topic, gap.partition, code_of(gap.error), gap.message, gap.permanent)
            for gap in progress.failures
        ),
        progress.following,
        progress.limit_reached,
        _optional(progress, "since_ms"),
        _optional(progress, "until_ms"),
        tuple(progress.hints),
        tuple(progress.negated_hints),
        tuple(progress.transaction_hints),
        tuple(progress.warnings),
        policies_from_proto(progress),
        progress.counted_hits,
        tuple(progress.notes),
    )


def policies_from_proto(progress: pb.SearchProgress) -> dict[str, str]:
    """Return the value of ``SearchProgress.removing_policies``."""
    return {policy.name: policy.description for policy in progress.removing_policies}


def count_from_proto(count: pb.SearchCount, names: Sequence[str]) -> SearchCount:
    """Convert a count, whose statistics have these names, from its Protobuf message."""
    converted = SearchCount(
        tuple(count.values),
        _optional(count, "bucket_start_ms"),
        count.count,
        count.condition,
        count.bucket_total or None,
        series=count.series,
        nullable_values=tuple(
            [
                "" if at in count.empty_texts else name or None
                for at, name in enumerate(count.values)
            ]
        ),
    )
    for name, statistic in zip(names, count.statistics, strict=True) if names else ():
        converted.stats[name] = _number(statistic)
        if statistic.exact_decimal:
            converted.decimals[name] = Decimal(statistic.exact_decimal)
        if statistic.relative_error:
            converted.relative_errors[name] = statistic.relative_error
        if statistic.skipped_values:
            converted.skipped[name] = statistic.skipped_values
    return converted


def cut_from_proto(cut: pb.SearchCut) -> SearchCut:
    """Convert a cut from its Protobuf message."""
    return SearchCut(
        cut.returned_series,
        _optional(cut, "total_series"),
        cut.ranking_is_exact,
        _optional(cut, "omitted_max"),
        cut.message,
    )


def _number(statistic: pb.SearchStatistic) -> int | float | None:
    if statistic.large_integer:
        return int(statistic.large_integer)
    if not statistic.HasField("value"):
        return None
    value = statistic.value
    return int(value) if value.is_integer() and abs(value) < 1 << 53 else value


def _optional(message: Any, name: str) -> Any:
    return getattr(message, name) if message.HasField(name) else None
