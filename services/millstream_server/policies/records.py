"""Applies policies to single records, for callers that have no batches."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from millstream.record import build_batch, encode_records, parse_header
from millstream.record.columns import RecordHeaders
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.policies.rewriter import Rewriter
from millstream_server.policies.rewriting.messages import (
    RewriteRequest,
    RewriteResult,
    RuleCount,
    SplitStage,
    TopicRules,
)
from millstream_server.storage.batches.compacted_batches import rows_of


class PlainRecord(NamedTuple):
    """The parts of a record that policies read and change."""

    key: bytes | None
    value: bytes | None
    headers: RecordHeaders = ()


async def rewritten_records(
    rewriter: Rewriter,
    rules: TopicRules,
    records: Sequence[PlainRecord],
    count: Callable[[Sequence[RuleCount]], None] = lambda counts: None,
) -> list[PlainRecord | None]:
    """Return each record as it would be stored, or None if it would be removed or rejected. The
    records must fit into one batch. ``count`` receives the effect of each policy. Raises
    ServiceError."""
    if not records:
        return []
    if rules.split_stage is SplitStage.SENT:
        rules = replace(rules, split_stage=SplitStage.SINGLE)
    result = await _result(rewriter, RewriteRequest(rules, [_batch_of(records)]))
    count(result.counts)
    if result.batches is None:
        return list(records)
    stored: list[PlainRecord | None] = [None] * len(records)
    for data in result.batches:
        header = parse_header(data)
        for row in rows_of(data, header, lambda *_: True) if header.record_count else ():
            stored[row.offset] = PlainRecord(row.key, row.value, row.headers)
    return stored


async def decoded_records(rewriter: Rewriter, records: Sequence[PlainRecord]) -> list[PlainRecord]:
    """Like ``rewritten_records``, but only replaces each part that has a schema with its text."""
    decoded = list(records)
    if records:
        request = RewriteRequest(TopicRules("", ()), [_batch_of(records)], only_decodes=True)
        for index, part, text in (await _result(rewriter, request)).lines:
            old = decoded[index]
            decoded[index] = old._replace(key=text) if part == "key" else old._replace(value=text)
    return decoded


def _batch_of(records: Sequence[PlainRecord]) -> bytes:
    keys, values, headers = zip(*records, strict=True)
    return build_batch(
        encode_records(values, keys, None, headers),
        record_count=len(records),
        base_timestamp_ms=0,
        max_timestamp_ms=0,
    )


async def _result(rewriter: Rewriter, request: RewriteRequest) -> RewriteResult:
    [result] = await rewriter.rewrite([request])
    if result.problem:
        raise failure_of(result)
    return result


def failure_of(result: RewriteResult) -> ServiceError:
    """Return the error for a result that has a problem. Senders retry unless it is invalid."""
    if result.is_invalid:
        return ServiceError(Reason.INVALID_REQUEST, result.problem)
    message = f"the topic's policies could not be applied, so nothing was stored: {result.problem}"
    return ServiceError(Reason.UNAVAILABLE, message, indeterminate=False)
