"""Decides LogQL's pipelines, log patterns, secrets, and the terms that only cells can decide."""

from functools import reduce

import numpy as np

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.cells import Booleans, MatchVerdict
from millstream_server.logs.columns.lists import booleans_of
from millstream_server.logs.columns.table import group_rows
from millstream_server.logs.masking.columns import possible_matches
from millstream_server.logs.patterns.bulk.line_signatures import signatures_of
from millstream_server.search.language.erasure_query import ErasureQuery
from millstream_server.search.logql.columns.matching import (
    verdict_of_labels,
    verdict_of_line_filters,
)
from millstream_server.search.logql.columns.processed_columns import LineColumns
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.scan.filtering.conditions import condition_by_bytes
from millstream_server.search.scan.filtering.line_block import LineBlock
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.operators import AllOf, AnyOf
from millstream_server.search.terms.pieces import IsConclusive
from millstream_server.search.terms.secrets import HasSecret
from millstream_server.search.terms.templates import HasTemplate
from millstream_server.search.terms.term import Term


def other_by_bytes(term: Term, block: LineBlock) -> MatchVerdict:
    """Decide the lines whose spelling suffices."""
    if isinstance(term, Pipeline):
        return verdict_of_line_filters(term, block.written.texts)
    if isinstance(term, HasSecret):
        return _secrets_by_bytes(term, block)
    if isinstance(term, IsConclusive):
        return block.undecided()._replace(certain=~block.lines.raw.headers.having(SPLIT_HEADER))
    if isinstance(term, ErasureQuery):
        return _secrets_by_bytes(term.term, block)
    return block.undecided()


def other_by_parsing(term: Term, block: LineBlock) -> MatchVerdict:
    """Decide lines that ``other_by_bytes`` has left open."""
    if isinstance(term, Pipeline):
        lines = LineColumns(
            len(block),
            block.topic,
            lambda: block.written.texts,
            block.label_cells,
            lambda: block.lines,
            resolved_texts=None if block.written is block else block.texts,
        )
        return verdict_of_labels(term, lines)
    if isinstance(term, HasTemplate):
        return _by_signatures(term, block)
    fields = dict.fromkeys(condition.field.name for condition in term.conditions())
    return term.decide(block.lines.table(list(fields)).with_events(block.lines.raw.is_event))


def _by_signatures(term: HasTemplate, block: LineBlock) -> MatchVerdict:
    signatures = signatures_of(block.lines)
    is_accepted = booleans_of(map(term.accepts, signatures.distinct))[signatures.codes]
    on_field = block.undecided()
    if isinstance(term.on_field, FieldTerm):
        on_field = condition_by_bytes(term.on_field, block)
    return MatchVerdict(on_field.certain | is_accepted, on_field.possible | is_accepted)


def _secrets_by_bytes(term: Term, block: LineBlock) -> MatchVerdict:
    """Exclude the lines without the secrets that a term requires, whatever its other parts say."""
    return MatchVerdict(np.zeros(len(block), bool), _possible(term, block))


def _possible(term: Term, block: LineBlock) -> Booleans:
    if isinstance(term, AllOf | AnyOf):
        combine = np.logical_and if isinstance(term, AllOf) else np.logical_or
        return reduce(combine, (_possible(part, block) for part in term.terms))
    return _candidates(term, block) if isinstance(term, HasSecret) else np.ones(len(block), bool)


def _candidates(term: HasSecret, block: LineBlock) -> Booleans:
    """Return the lines with a hint in their key or their value, or a secret in their headers."""
    if term.field_names and block.written is not block:  # These keys lack the added fields.
        return np.ones(len(block), bool)
    raw = block.lines.written.raw
    mask = term.mask_for(raw.parsers)
    sets, examples = group_rows(len(block), [raw.headers.codes])
    headers = buffers.taken(raw.headers.distinct.array, raw.headers.codes[examples])
    return possible_matches(mask, block.keys, raw.values, headers, sets)
