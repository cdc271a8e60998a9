"""Measures the bytes of lines for each label, or for each combination of label values."""

import asyncio
import heapq
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import groupby
from typing import NamedTuple

from msgspec import json

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.loki.streams import TOPIC
from millstream_server.runtime.text.tenants import TENANT_PREFIX
from millstream_server.search.logql.calls import lists
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.rewrites.tenant_label import TENANT_ID
from millstream_server.search.logql.series import Labels, Matrix
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.vectors.evaluation import evaluate

_decode_labels = json.Decoder(dict[str, str]).decode
# The item of the streams that have none of the kept labels.
_NO_LABELS = "{}"


class VolumeQuery(NamedTuple):
    """The parameters of ``index/volume`` and ``index/volume_range``."""

    selector: tree.LogQuery
    target_labels: tuple[str, ...]
    #: If True, each label name is a series with an empty value. A line counts for all its labels.
    by_label_name: bool
    limit: int

    @property
    def kept_labels(self) -> tuple[str, ...]:
        """The names that distinguish series. If there are none, all names do."""
        if self.target_labels or self.by_label_name:
            return self.target_labels
        return tuple(sorted({matcher.name for matcher in self.selector.matchers}))


async def total_volumes(
    context: QueryContext, query: VolumeQuery, times_ns: range
) -> tuple[Matrix, list[str]]:
    """Return the largest series with one sample each, at the end of the time range, and warnings.
    The summaries of streams suffice for this. Raises ServiceError."""
    by_tenant = context.has_tenant_label and TENANT_ID in query.kept_labels
    listing = pb.StreamListing(
        item=pb.STREAM_ITEM_LABEL_NAME if query.by_label_name else pb.STREAM_ITEM_SERIES,
        kept_labels=(*query.kept_labels, TOPIC) if by_tenant else query.kept_labels,
        with_item_bytes=True,
    )
    totals = await lists.listed(context, listing, [query.selector], times_ns)
    if query.target_labels:
        totals.items.pop(_NO_LABELS, None)
    matrix: Matrix = {}
    for item in heapq.nsmallest(query.limit, totals.items, lambda at: (-totals.items[at], at)):
        labels = {item: ""} if query.by_label_name else _decode_labels(item)
        if by_tenant and TOPIC in labels:
            labels = _with_tenant(labels, keeps_topic=TOPIC in query.kept_labels)
        matrix[tuple(labels.items())] = {times_ns.stop: totals.items[item]}
        await asyncio.sleep(0)
    return matrix, _omissions(query, len(totals.items))


async def volumes_over_time(
    context: QueryContext, query: VolumeQuery, times_ns: range, steps_ns: range
) -> tuple[Matrix, list[str]]:
    """Return the largest series, and warnings. Each sample has the bytes of the step before it,
    as far as that is within ``times_ns``. Raises LogQLError and ServiceError."""
    # A grouping would also apply to structured metadata, which is not a part of any stream.
    names = await lists.label_names(context, query.selector, times_ns)
    kept = set(query.kept_labels or names).intersection(names)
    if context.has_tenant_label and TENANT_ID in query.kept_labels:
        kept.add(TENANT_ID)
    grouping = tree.Grouping(tuple(sorted(kept)))
    matrix: Matrix = {}
    for steps, range_ns, offset_ns in _windows_within(times_ns, steps_ns):
        sizes = tree.RangeAggregation("bytes_over_time", query.selector, range_ns, offset_ns)
        part = await evaluate(context, tree.VectorAggregation("sum", sizes, grouping), steps)
        assert isinstance(part, dict)
        for labels, samples in part.items():
            matrix.setdefault(labels, {}).update(samples)
    if query.target_labels:
        matrix.pop((), None)
    if query.by_label_name:
        matrix = await _by_label_name(matrix)
    largest = heapq.nlargest(
        query.limit, sorted(matrix), lambda labels: sum(matrix[labels].values())
    )
    return {labels: matrix[labels] for labels in largest}, _omissions(query, len(matrix))


def _with_tenant(labels: dict[str, str], *, keeps_topic: bool) -> dict[str, str]:
    tenant = {TENANT_ID: labels[TOPIC].removeprefix(TENANT_PREFIX)}
    return tenant | {name: value for name, value in labels.items() if keeps_topic or name != TOPIC}


def _windows_within(times_ns: range, steps_ns: range) -> Iterator[tuple[range, int, int]]:
    """Yield runs of steps, each with the range and offset that keep its windows within the times.
    Only the windows at both ends are shorter than a step."""

    def range_and_offset(step_ns: int) -> tuple[int, int]:
        last_ns = min(step_ns, times_ns.stop - 1)
        return last_ns - max(step_ns - steps_ns.step, times_ns.start - 1), step_ns - last_ns

    for (range_ns, offset_ns), run in groupby(steps_ns, range_and_offset):
        steps = list(run)
        if range_ns > 0:
            yield range(steps[0], steps[-1] + 1, steps_ns.step), range_ns, offset_ns


async def _by_label_name(matrix: Matrix) -> Matrix:
    totals: dict[Labels, Counter[int]] = defaultdict(Counter)
    for labels, samples in matrix.items():
        for name, _ in labels:
            totals[((name, ""),)].update(samples)
        await asyncio.sleep(0)
    return {labels: dict(sorted(totals[labels].items())) for labels in sorted(totals)}


def _omissions(query: VolumeQuery, series_count: int) -> list[str]:
    if series_count <= query.limit:
        return []
    return [
        f"The result has only the largest {query.limit:,} of {series_count:,} series. Raise the "
        "limit, or narrow the selector."
    ]
