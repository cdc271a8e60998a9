"""Translates `SearchSpan` to and from its *untyped* messages, which versions up to 0.4.0 use.

An untyped request selects its kind of result by which of several fields are set, marks LogQL with a
prefix in its query, and has MessagePack in two of its fields. Both forms use the same method, and
their common fields have the same numbers. The typed messages reserve the other numbers, and
Protobuf keeps fields that it does not know, so a typed message can *carry* an untyped one through
gRPC unchanged.

A leader recognizes an untyped request by its missing ``kind``, and responds in the same form. A
broker sends untyped requests until the metadata version shows that every node has been upgraded.

To delete this module, also delete untyped_search_span.proto, and let leaders reject a request
without a kind.
"""

from collections.abc import Awaitable, Callable
from copy import copy
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet
from msgspec import msgpack

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_protocol.v1.standing_scan_pb2 import StandingResult
from millstream_protocol.v1.untyped_search_span_pb2 import UntypedSpanRequest, UntypedSpanResponse
from millstream_server.search.standing.windows.tally_columns import (
    append_tally,
    labels_by_tally,
    newest_by_tally,
)

if TYPE_CHECKING:
    from millstream_server.search.results.samples.functions import Reducer

_Call = Callable[[pb.SearchSpanRequest], Awaitable[pb.SearchSpanResponse]]

# No node of version 0.4.0 can join a cluster with this metadata version.
_TYPED_METADATA_VERSION = 10
_UNTYPED_SCAN_VERSION = 1
#: The first ``scan_version`` of leaders that know the kinds of requests.
TYPED_SCAN_VERSION = 2
_LOGQL_PREFIX = ") LogQL "
_STREAM_KINDS = {
    pb.STREAM_ITEM_LABEL_NAME: "label names",
    pb.STREAM_ITEM_LABEL_VALUE: "label values",
    pb.STREAM_ITEM_SERIES: "series",
    pb.STREAM_ITEM_HASH: "streams",
}
_STREAM_ITEMS = {kind: item for item, kind in _STREAM_KINDS.items()}


async def ask_leader(
    send: _Call, request: pb.SearchSpanRequest, metadata_version: int
) -> pb.SearchSpanResponse:
    """Send a typed request in a form that every node of the cluster understands, and return the
    typed response. Raises ServiceError."""
    if metadata_version < _TYPED_METADATA_VERSION:
        response = await send(_recast(_untyped_request(request), pb.SearchSpanRequest))
        return _typed_response(response, request)
    response = await send(request)
    if (response.scan_version or response.worker_us) and response.scan_version < TYPED_SCAN_VERSION:
        # Such a leader has seen neither the filter nor the kind.
        raise ServiceError(Reason.UNSUPPORTED, "its leader must be upgraded to run this search")
    return response


async def serve_untyped(search: _Call, received: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
    """Run a request without a known kind, and respond in the untyped form. Raises ServiceError."""
    untyped = _recast(received, UntypedSpanRequest)
    if len(UnknownFieldSet(untyped)):  # A later version has asked for a new kind of result.
        raise ServiceError(Reason.UNSUPPORTED, "its leader must be upgraded to run this search")
    request = _typed_request(untyped)
    response = await search(request)
    response.scan_version = min(response.scan_version, _UNTYPED_SCAN_VERSION)
    if response.WhichOneof("result") is None:  # Hits are the same in both forms.
        return response
    return _recast(_untyped_response(response, request), pb.SearchSpanResponse)


def _untyped_request(request: pb.SearchSpanRequest) -> UntypedSpanRequest:
    untyped = _common_fields(request, UntypedSpanRequest)
    untyped.query = _LOGQL_PREFIX + request.logql if request.HasField("logql") else request.query
    untyped.probes.extend(request.probes.queries)
    untyped.probe_hits_only = request.probes.hits_only
    untyped.probe_without_sample = request.probes.without_sample
    # With an empty `count`, a leader that does not know the kind at least returns no hits.
    match request.WhichOneof("kind"):
        case "hits":
            untyped.text = request.hits.text
            untyped.highlight = request.hits.highlight
            untyped.interpret = request.hits.interpret
        case "counts":
            untyped.count.CopyFrom(request.counts.counting)
            untyped.hits_max = request.counts.groups_max
            untyped.series.extend(request.counts.series)
        case "fields":
            untyped.count.SetInParent()
            untyped.list_fields.CopyFrom(request.fields.listing)
            untyped.list_prefixed_fields = request.fields.with_prefixes
        case "signatures":
            untyped.count.SetInParent()
            untyped.signatures.CopyFrom(request.signatures)
        case "standing":
            untyped.standing.extend(request.standing.queries)
            for asked in untyped.standing:
                asked.ClearField("accepts_exact_labels")
        case "log_entries":
            untyped.entries.CopyFrom(request.log_entries)
        case "samples":
            untyped.count.CopyFrom(request.samples.counting)
            untyped.samples = _packed_sample_options(request.samples)
        case "streams":
            untyped.count.SetInParent()
            listing = {"kind": _STREAM_KINDS[request.streams.item], "label": request.streams.label}
            untyped.streams = msgpack.encode(listing)
        case _:
            raise ServiceError(
                Reason.UNSUPPORTED,
                f"this search needs metadata version {_TYPED_METADATA_VERSION}: upgrade all nodes, "
                "and check their metadata.version.max",
            )
    return untyped


def _typed_request(untyped: UntypedSpanRequest) -> pb.SearchSpanRequest:
    request = _common_fields(untyped, pb.SearchSpanRequest)
    if untyped.query.startswith(_LOGQL_PREFIX):
        request.logql = untyped.query.removeprefix(_LOGQL_PREFIX)
    else:
        request.query = untyped.query
    request.probes.queries.extend(untyped.probes)
    request.probes.hits_only = untyped.probe_hits_only
    request.probes.without_sample = untyped.probe_without_sample
    # Several of these fields can be set, and version 0.4.0 tests them in this order.
    if untyped.standing:
        request.standing.queries.extend(untyped.standing)
    elif untyped.HasField("entries"):
        request.log_entries.CopyFrom(untyped.entries)
    elif untyped.streams:
        listing = msgpack.decode(untyped.streams)
        request.streams.item = _STREAM_ITEMS[listing["kind"]]
        request.streams.label = listing["label"]
    elif untyped.HasField("list_fields"):
        request.fields.listing.CopyFrom(untyped.list_fields)
        request.fields.with_prefixes = untyped.list_prefixed_fields
    elif untyped.HasField("signatures"):
        request.signatures.CopyFrom(untyped.signatures)
    elif untyped.samples:
        request.samples.CopyFrom(_unpacked_sample_options(untyped.samples))
        request.samples.counting.CopyFrom(untyped.count)
    elif untyped.HasField("count"):
        request.counts.counting.CopyFrom(untyped.count)
        request.counts.groups_max = untyped.hits_max
        request.counts.series.extend(untyped.series)
    else:
        request.hits.CopyFrom(
            pb.HitOptions(
                text=untyped.text, highlight=untyped.highlight, interpret=untyped.interpret
            )
        )
    return request


def _untyped_response(
    response: pb.SearchSpanResponse, request: pb.SearchSpanRequest
) -> UntypedSpanResponse:
    untyped = _common_fields(response, UntypedSpanResponse)
    match response.WhichOneof("result"):
        case "counts":
            untyped.counts.extend(response.counts.groups)
            untyped.partials.extend(response.counts.partials)
            untyped.usages.extend(response.counts.usages)
            untyped.overlaps.update(response.counts.overlaps)
            untyped.excluded_counts.update(response.counts.excluded)
        case "fields":
            untyped.fields.CopyFrom(response.fields)
        case "signatures":
            untyped.signatures.extend(response.signatures.counts)
        case "standing":
            untyped.standing.extend(map(_with_tallies, response.standing.results))
        case "samples":
            untyped.samples = _packed_samples(response.samples, _reducer_of(request))
        case "streams":
            streams = response.streams
            listed = {
                "items": list(streams.items),
                "lines": streams.lines,
                "size_bytes": streams.size_bytes,
            }
            untyped.streams = msgpack.encode(listed)
    return untyped


def _typed_response(
    received: pb.SearchSpanResponse, request: pb.SearchSpanRequest
) -> pb.SearchSpanResponse:
    if not len(UnknownFieldSet(received)):  # Hits are the same in both forms.
        return received
    untyped = _recast(received, UntypedSpanResponse)
    response = _common_fields(untyped, pb.SearchSpanResponse)
    if untyped.HasField("fields"):
        response.fields.CopyFrom(untyped.fields)
    elif untyped.signatures:
        response.signatures.counts.extend(untyped.signatures)
    elif untyped.standing:
        response.standing.results.extend(map(_with_columns, untyped.standing))
    elif untyped.samples:
        _unpack_samples(untyped.samples, _reducer_of(request), response.samples)
    elif untyped.streams:
        response.streams.CopyFrom(pb.ScannedStreams(**msgpack.decode(untyped.streams)))
    else:
        response.counts.groups.extend(untyped.counts)
        response.counts.partials.extend(untyped.partials)
        response.counts.usages.extend(untyped.usages)
        response.counts.overlaps.update(untyped.overlaps)
        response.counts.excluded.update(untyped.excluded_counts)
    return response


def _packed_sample_options(options: pb.SampleOptions) -> bytes:
    windows = [options.first_end_ns, options.step_ns, str(options.window_count), options.range_ns]
    grouping = {"names": list(options.grouping), "without": options.without}
    return msgpack.encode(
        {"expression": options.expression, "windows": windows, "grouping": grouping}
    )


def _unpacked_sample_options(packed: bytes) -> pb.SampleOptions:
    options = msgpack.decode(packed)
    first_end_ns, step_ns, window_count, range_ns = options["windows"]
    return pb.SampleOptions(
        expression=options["expression"],
        first_end_ns=first_end_ns,
        step_ns=step_ns,
        range_ns=range_ns,
        window_count=int(window_count),
        grouping=options["grouping"]["names"],
        without=options["grouping"]["without"],
    )


# The next three functions import LogQL on first use, because it slows the start of a broker.


def _reducer_of(request: pb.SearchSpanRequest) -> "Reducer":
    from millstream_server.search.results.samples.functions import range_aggregation_in, reducer_for

    return reducer_for(range_aggregation_in(request.samples.expression))


def _packed_samples(samples: pb.ScannedSamples, reducer: "Reducer") -> bytes:
    """Return a map of maps, from labels and spans to states. A state is a number or an array."""
    from millstream_server.search.results.samples.states import series_in

    series = dict(series_in(samples, reducer))
    if reducer.columns == ("frequencies",):
        for spans in series.values():
            for span, values in spans.items():
                finite = values.finite.numbers, values.finite.bins
                spans[span] = finite, values.finite_count, values.low, values.high, values.others
    return msgpack.encode({"series": series, "failure": samples.failure})


def _unpack_samples(packed: bytes, reducer: "Reducer", samples: pb.ScannedSamples) -> None:
    from millstream_server.search.results.samples.quantiles import RankedValues
    from millstream_server.search.results.samples.states import write_series
    from millstream_server.search.statistics.percentiles import Distribution

    unpacked: dict[str, Any] = msgpack.decode(packed)
    samples.failure = unpacked["failure"]
    if reducer.columns == ("frequencies",):
        for spans in unpacked["series"].values():
            for span, ((numbers, bins), finite_count, low, high, others) in spans.items():
                finite = Distribution(numbers, bins)
                spans[span] = RankedValues(finite, finite_count, low, high, others)
    write_series(samples, reducer, unpacked["series"])


def _recast[Form: Message](message: Message, form: type[Form]) -> Form:
    """Parse the bytes of a message as the other form, which keeps the fields that it lacks."""
    return form.FromString(message.SerializeToString())


def _common_fields[Form: Message](message: Message, form: type[Form]) -> Form:
    """Return the other form of a message, with only the fields that both forms have."""
    result = _recast(message, form)
    result.DiscardUnknownFields()
    return result


def _with_tallies(typed: StandingResult) -> StandingResult:
    """Return a result that has a message for each tally instead of columns."""
    result = copy(typed)
    result.ClearField("columns")
    columns = typed.columns
    tallies = zip(
        labels_by_tally(columns),
        columns.counts,
        columns.first_ms,
        columns.partials,
        newest_by_tally(columns, columns.newest_ms),
        newest_by_tally(columns, columns.newest_offsets),
        strict=True,
    )
    for labels, count, first_ms, partial, newest_ms, newest_offsets in tallies:
        result.tallies.add(
            labels=labels,
            count=count,
            first_ms=first_ms,
            partial=partial,
            newest_ms=newest_ms,
            newest_offsets=newest_offsets,
        )
    return result


def _with_columns(untyped: StandingResult) -> StandingResult:
    """Undo ``_with_tallies``."""
    result = copy(untyped)
    result.ClearField("tallies")
    for tally in untyped.tallies:
        append_tally(
            result.columns,
            labels=tally.labels,
            count=tally.count,
            first_ms=tally.first_ms,
            partial=tally.partial,
            newest_ms=tally.newest_ms,
            newest_offsets=tally.newest_offsets,
        )
    return result
