"""Applies the policies of a topic to columns of records. No I/O.

Conditions use the filter of searches, with ``PolicyRule.mentions``. All conditions test the records
as they were sent.
"""

from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.fields.parsers.parser_set import ParserSet
from millstream_server.logs.fields.split_lines import KEPT_ID_PREFIX, SPLIT_HEADER
from millstream_server.logs.masking.columns import RecordColumns, mask_columns
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from millstream_server.policies.rewriting.sampling.positions import sample_positions
from millstream_server.policies.rewriting.version_0_5.rows import (
    former_positions,
    may_have_differed,
)
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.schema import Rows
from millstream_server.search.scan.batches.block import BatchBlock, BatchColumns
from millstream_server.search.scan.block_cache import BlockMemory
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.row_filter import RowFilter
from millstream_server.search.scan.selected_rows import ScanContext, SelectedRows
from millstream_server.search.terms.mentions import Mentions

# The broker that split these lines has decided about each as a whole. A piece lacks the fields of
# its line, so it could meet a negated condition, or be sampled without its trace ID.
_KEPT_PIECES = f"headers.{SPLIT_HEADER}={KEPT_ID_PREFIX}*"
# A sender has split these lines, so the fields of a mask's condition may be in another piece.
_SENDERS_PIECES = f"headers.{SPLIT_HEADER}=* NOT {_KEPT_PIECES}"


class DecidedRows(NamedTuple):
    """The effect of a topic's policies."""

    #: All rows, with their masked keys, values and headers.
    rows: Rows
    is_kept: Mask
    #: The rows that each policy has changed or removed, by its name.
    affected: dict[str, Mask]


def decide_rows(rules: TopicRules, rows: Rows, *, may_grow: bool) -> DecidedRows:
    """Drop, sample and mask. Unless ``may_grow``, no replacement is longer than its value."""
    selector = _Selector(rules, rows)
    is_kept = np.ones(len(rows[schema.VALUE]), bool)
    affected = {}
    for rule in rules.rules:
        if rule.mask is None:
            affected[rule.name] = selector.removed_by(rule, is_kept)
            is_kept = is_kept & ~affected[rule.name]
    columns = RecordColumns(rows[schema.KEY], rows[schema.VALUE], rows[schema.HEADERS])
    # A value that another mask has replaced could no longer be followed by its hash.
    for rule in sorted(rules.rules, key=lambda each: not (each.mask and each.mask.hash_key)):
        if rule.mask is not None:
            is_selected = selector.masked_by(rule, is_kept)
            columns, affected[rule.name] = mask_columns(
                rule.mask, columns, is_selected, selector.parsers, may_grow=may_grow
            )
    masked = {schema.KEY: columns.keys, schema.VALUE: columns.values}
    return DecidedRows(rows | masked | {schema.HEADERS: columns.headers}, is_kept, affected)


class _Selector:
    """Evaluates conditions. They share the lines that any of them has parsed."""

    def __init__(self, rules: TopicRules, rows: Rows) -> None:
        self.parsers = ParserSet.decode(rules.parsers)
        self._rows = rows
        self._context = ScanContext(
            rules.topic, 0, backwards=False, is_late=lambda: False, parsers=self.parsers
        )
        self._block: BatchBlock | None = None

    def masked_by(self, rule: PolicyRule, among: Mask) -> Mask:
        """Return the rows that meet a mask's condition, or whose line may meet it."""
        is_selected = self._matching(rule.where, among, rule.mentions)
        is_selected = is_selected | self._changed(rule, among & ~is_selected, matches=False)
        return is_selected | self._matching(_SENDERS_PIECES, among & ~is_selected)

    def removed_by(self, rule: PolicyRule, among: Mask) -> Mask:
        """Return the rows that a drop or a sample removes."""
        is_removed = self._matching(rule.where, among, rule.mentions).copy()
        if rule.kept_share and is_removed.any():
            selected = self._selection(is_removed)
            positions = sample_positions if rule.uses_own_values else former_positions
            is_removed[selected.rows] = positions(selected) >= rule.kept_share
        is_removed &= ~self._changed(rule, is_removed, matches=True)
        return is_removed & ~self._matching(_KEPT_PIECES, is_removed)

    def _matching(self, query: str, among: Mask, mentions: Mentions = Mentions.EVERYWHERE) -> Mask:
        term, prefilter = compiled(ScanFilter(query, parsers=self.parsers, mentions=mentions))
        if term is None or not among.any():
            return among
        is_selected = np.zeros(len(among), bool)
        is_selected[RowFilter(term, prefilter).matches(self._selection(among)).rows.rows] = True
        return is_selected

    def _changed(self, rule: PolicyRule, among: Mask, *, matches: bool) -> Mask:
        """Return the rows for which a policy of version 0.5.0 may have had another result."""
        is_changed = np.zeros(len(among), bool)
        if not rule.uses_own_values and among.any():
            term, _ = compiled(ScanFilter(rule.where, mentions=Mentions.EVERYWHERE))
            if term is not None:
                is_changed[among] = may_have_differed(term, self._selection(among), matches=matches)
        return is_changed

    def _selection(self, among: Mask) -> SelectedRows:
        if self._block is None:
            self._block = BatchBlock(BatchColumns(self._rows), BlockMemory())
        return SelectedRows(self._block, np.flatnonzero(among), self._context)
