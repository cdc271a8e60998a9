"""Applies the policies of a topic to the records of a task. No I/O.

Conditions use the filter of searches, with ``PolicyRule.mentions``. All conditions test the records
as they were sent.
"""

from typing import NamedTuple

import numpy as np

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.fields.split_lines import KEPT_ID_PREFIX
from millstream_server.policies.rewriting.messages import (
    ERRORS_QUERY,
    PolicyRule,
    TopicRules,
)
from millstream_server.policies.rewriting.records.interface import TaskRecords
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.terms.mentions import Mentions

# The broker that split these lines has decided about each as a whole. A piece lacks the fields of
# its line, so it could meet a negated condition, or be sampled without its trace ID.
_KEPT_PIECES = f"headers.{SPLIT_HEADER}={KEPT_ID_PREFIX}*"
# A sender has split these lines, so the fields of a mask's condition may be in another piece.
_SENDERS_PIECES = f"headers.{SPLIT_HEADER}=* NOT {_KEPT_PIECES}"


class DecidedRows(NamedTuple):
    """The effect of a topic's policies."""

    is_kept: Mask
    #: The rows that a policy has changed or removed, by the name of each policy that has any.
    affected: dict[str, Mask]


def decide_rows(rules: TopicRules, records: TaskRecords) -> DecidedRows:
    """Choose the rows that drops and samples remove, and mask the others."""
    is_kept = np.ones(len(records), bool)
    affected = {}
    for rule in rules.rules:
        if rule.mask is None and _has_any(is_removed := _removed_by(rule, records, is_kept)):
            affected[rule.name] = is_removed
            is_kept = is_kept & ~is_removed
    # A value that another mask has replaced could no longer be followed by its hash.
    for rule in sorted(rules.rules, key=lambda each: not (each.mask and each.mask.hash_key)):
        if rule.mask is not None:
            is_changed = records.mask(rule.mask, _masked_by(rule, records, is_kept))
            if _has_any(is_changed):
                affected[rule.name] = is_changed
    return DecidedRows(is_kept, affected)


def removed_errors(records: TaskRecords, is_kept: Mask) -> Mask:
    """Return the removed rows that are errors. The kept rows are not read."""
    return _matching(ERRORS_QUERY, records, ~is_kept)


def _masked_by(rule: PolicyRule, records: TaskRecords, among: Mask) -> Mask:
    """Return the rows that meet a mask's condition, or whose line may meet it."""
    if not rule.where:
        return among
    is_selected = _matching(rule.where, records, among, rule.mentions)
    is_selected = is_selected | _changed(rule, records, among & ~is_selected, matches=False)
    return is_selected | _matching(_SENDERS_PIECES, records, among & ~is_selected)


def _removed_by(rule: PolicyRule, records: TaskRecords, among: Mask) -> Mask:
    """Return the rows that a drop or a sample removes."""
    is_match = _matching(rule.where, records, among, rule.mentions)
    if not _has_any(is_match):
        return is_match
    is_removed = is_match.copy()
    if rule.kept_share:
        positions = records.positions(is_match, uses_own_values=rule.uses_own_values)
        is_removed[is_match] = positions >= rule.kept_share
    is_removed &= ~_changed(rule, records, is_removed, matches=True)
    return is_removed & ~_matching(_KEPT_PIECES, records, is_removed)


def _matching(
    query: str, records: TaskRecords, among: Mask, mentions: Mentions = Mentions.EVERYWHERE
) -> Mask:
    term, prefilter = compiled(ScanFilter(query, parsers=records.parsers, mentions=mentions))
    if term is None or not _has_any(among):
        return among
    return records.matching(term, prefilter, among)


def _changed(rule: PolicyRule, records: TaskRecords, among: Mask, *, matches: bool) -> Mask:
    """Return the rows for which a policy of version 0.5.0 may have had another result."""
    is_changed = np.zeros(len(among), bool)
    if not rule.uses_own_values and _has_any(among):
        term, _ = compiled(ScanFilter(rule.where, mentions=Mentions.EVERYWHERE))
        if term is not None:
            is_changed[among] = records.may_have_differed(term, among, matches=matches)
    return is_changed


def _has_any(rows: Mask) -> bool:
    """This has a fraction of the fixed cost of ``rows.any()``."""
    return bool(np.count_nonzero(rows))
