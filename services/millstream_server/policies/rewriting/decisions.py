"""Applies the policies of a topic to the records of a task. No I/O.

Conditions use the filter of searches, with ``PolicyRule.mentions``. All conditions test the records
as they were sent, and decoded if they have a schema. A policy without ``reads_schemas`` removes
records only by their bytes, and masks them if either form meets its condition. If a part with a
registered schema does not decode, no condition can be trusted: masks apply, and drops do not.

With ``search.mode=events``, a condition tests each record both as a log line and as an event. A
mask needs either result, and a drop both. A mask thus covers every record that a search shows, a
drop removes no other, and the setting cannot make a stored policy mask less or drop more.

If a part's schema is not registered, a mask cannot find the fields that it names, so the part
counts as a binary match. It is only passed and counted where a rejection might be wrong.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from millstream.record.dead_letters import ORIGIN_HEADERS
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.derived_fields.fields import PrefixedField
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.split_lines import has_kept_id, split_ids_in
from millstream_server.policies.rewriting.messages import (
    ERRORS_QUERY,
    UNREGISTERED_PART,
    PolicyRule,
    SplitStage,
    TopicRules,
)
from millstream_server.policies.rewriting.records.interface import TaskRecords
from millstream_server.policies.rewriting.records.line_positions import positions_for
from millstream_server.policies.rewriting.sampling.positions import BY_IDS, Sample, SampledLine
from millstream_server.policies.rewriting.sampling.version_0_6 import BY_UNPADDED_IDS
from millstream_server.policies.rewriting.version_0_6.conditions import (
    MayHaveBeen,
    has_changed_fields,
)
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.terms.exists import Exists
from millstream_server.search.terms.mentions import Mentions
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.pieces import envelope_of, proves
from millstream_server.search.terms.term import Term


class DecidedRows(NamedTuple):
    """The effect of a topic's policies."""

    is_kept: Booleans
    #: The rows that a policy has changed or removed, by the name of each policy that has any.
    affected: dict[str, Booleans]
    #: Likewise, the rows with a binary part that a mask matches. Rejected rows are not kept, and do
    #: not count as affected or passed.
    rejected: dict[str, Booleans]
    passed: dict[str, Booleans]
    #: ``MaskedRows.binary_parts`` of each policy that rejects or passes rows.
    binary_parts: dict[str, dict[int, str]]


def decide_rows(
    rules: TopicRules,
    records: TaskRecords,
    events: TaskRecords | None,
    unregistered: Mapping[int, bool],
) -> DecidedRows:
    """Choose the rows that drops and samples remove, and mask the others. ``events`` has the same
    rows as events, if the topic reads them so. ``unregistered`` is that of ``PartFinder``."""
    is_kept = np.ones(len(records), bool)
    stage = rules.split_stage
    affected = {}
    rejected: dict[str, Booleans] = {}
    passed: dict[str, Booleans] = {}
    binary_parts = {}
    for rule in () if stage is SplitStage.KEPT else rules.rules:
        if rule.mask is not None:
            continue
        is_removed = _removed_by(rule, records, events, is_kept, stage)
        if _has_any(is_removed):
            affected[rule.name] = is_removed
            is_kept = is_kept & ~is_removed
    # A value that another mask has replaced could no longer be followed by its hash.
    for rule in sorted(rules.rules, key=lambda each: not (each.mask and each.mask.hash_key)):
        if rule.mask is not None:
            is_selected = _masked_by(rule, records, events, is_kept, stage)
            is_further = _further_masked_by(rule, records, events, is_kept, is_selected)
            found = records.mask(
                rule.mask, is_selected | is_further, reads_schemas=rule.reads_schemas
            )
            spared = set(found.spared)
            for row, is_certain in unregistered.items() if rule.mask.names_fields else ():
                if is_kept[row] and row not in found.binary_parts:
                    found.binary_parts[row] = UNREGISTERED_PART
                    if not (is_certain and is_selected[row] and rule.reads_schemas):
                        spared.add(row)
            if _has_any(found.is_changed):
                affected[rule.name] = found.is_changed
            if found.binary_parts:
                binary_parts[rule.name] = found.binary_parts
                for row in found.binary_parts:
                    passes = rule.passes_binary or row in spared or is_further[row]
                    outcome = passed if passes else rejected
                    if rule.name not in outcome:
                        outcome[rule.name] = np.zeros(len(records), bool)
                    outcome[rule.name][row] = True
    for is_rejected in rejected.values():
        is_kept = is_kept & ~is_rejected
        affected = {name: rows & ~is_rejected for name, rows in affected.items()}
        passed = {name: rows & ~is_rejected for name, rows in passed.items()}
    return DecidedRows(is_kept, affected, rejected, passed, binary_parts)


def removed_errors(records: TaskRecords, is_kept: Booleans) -> Booleans:
    """Return the removed rows that are errors. The kept rows are not read."""
    return _matching(ERRORS_QUERY, records.decoded, ~is_kept)


def _masked_by(
    rule: PolicyRule,
    records: TaskRecords,
    events: TaskRecords | None,
    among: Booleans,
    stage: SplitStage,
) -> Booleans:
    """Return the rows that meet a mask's condition, or whose line may meet it."""
    if not rule.where:
        return among
    is_selected = _meeting(rule, records, events, among, decodes=rule.reads_schemas)
    if rule.reads_schemas:
        is_selected = is_selected | (among & records.with_unreadable_part())
    is_selected = is_selected | _changed(rule, records, among & ~is_selected, matches=False)
    for row, piece in _pieces(records, among & ~is_selected, stage).items():
        is_selected[row] = not _is_checked(piece, stage)
    return is_selected


def _further_masked_by(
    rule: PolicyRule,
    records: TaskRecords,
    events: TaskRecords | None,
    among: Booleans,
    is_selected: Booleans,
) -> Booleans:
    """Return the rows that meet the condition of an unconfirmed mask only when they are decoded.
    The mask rejects none of them."""
    if rule.reads_schemas or records.decoded is records:
        return np.zeros(len(among), bool)
    among = among & ~is_selected
    is_match = _meeting(rule, records, events, among, decodes=True)
    return is_match | (among & records.with_unreadable_part())


def _removed_by(
    rule: PolicyRule,
    records: TaskRecords,
    events: TaskRecords | None,
    among: Booleans,
    stage: SplitStage,
) -> Booleans:
    """Return the rows that a drop or a sample removes. They include no dead letter, because its
    sender gives up the original once the leader has acknowledged the append."""
    is_match = _meeting(rule, records, events, among, decodes=rule.reads_schemas)
    if rule.reads_schemas:
        records = records.decoded
    if _has_any(is_match):
        is_match = is_match & ~records.having_headers(ORIGIN_HEADERS)
        if rule.reads_schemas and rule.where:
            is_match &= ~records.with_unreadable_part()
    if not _has_any(is_match):
        return is_match
    is_removed = is_match.copy()
    if rule.kept_share:
        positions = records.positions(is_match, _sample_of(rule))
        is_removed[is_match] = positions >= rule.kept_share
    for row, piece in _pieces(records, is_match, stage).items():
        if split_ids_in(piece.headers):
            is_removed[row] = not _is_checked(piece, stage) and _removes_piece(rule, piece)
    return is_removed & ~_changed(rule, records, is_removed, matches=True)


def _sample_of(rule: PolicyRule) -> Sample:
    grouping = BY_IDS if rule.reads_schemas else BY_UNPADDED_IDS
    return Sample(rule.kept_share, rule.uses_own_values, grouping)


def _pieces(records: TaskRecords, among: Booleans, stage: SplitStage) -> dict[int, ParsedLine]:
    """Return the selected records that may be pieces of longer lines."""
    found = records.with_split_header(among) if _has_any(among) else {}
    if stage is not SplitStage.WHOLE:
        return found
    # One id is the broker's own. A second one shows that the sender has split the line before.
    return {row: line for row, line in found.items() if len(split_ids_in(line.headers)) > 1}


def _is_checked(piece: ParsedLine, stage: SplitStage) -> bool:
    return stage >= SplitStage.CHECKED and has_kept_id(piece.headers)


def _removes_piece(rule: PolicyRule, piece: ParsedLine) -> bool:
    """A sample ignores an ID in the text of a piece, because the other pieces lack it."""
    term, _ = compiled(ScanFilter(rule.where, mentions=Mentions.NOWHERE))
    if term is not None and not proves(piece, term):
        return False
    line = SampledLine(envelope_of(piece), time_ms=0, offset=0)
    [position] = positions_for([line], _sample_of(rule))
    return bool(position >= rule.kept_share)


def _meeting(
    rule: PolicyRule,
    records: TaskRecords,
    events: TaskRecords | None,
    among: Booleans,
    *,
    decodes: bool,
) -> Booleans:
    """Return the rows that meet a policy's condition, in the safer of the readings."""

    def matching(read: TaskRecords, rows: Booleans) -> Booleans:
        return _matching(rule.where, read.decoded if decodes else read, rows, rule.mentions)

    as_lines = matching(records, among)
    if events is None:
        return as_lines
    if rule.mask is None:
        return matching(events, as_lines)
    return as_lines | matching(events, among & ~as_lines)


def _matching(
    query: str, records: TaskRecords, among: Booleans, mentions: Mentions = Mentions.EVERYWHERE
) -> Booleans:
    term, prefilter = compiled(ScanFilter(query, parsers=records.parsers, mentions=mentions))
    if term is None or not _has_any(among):
        return among
    return records.matching(term, prefilter, among)


def _changed(rule: PolicyRule, records: TaskRecords, among: Booleans, *, matches: bool) -> Booleans:
    """Return the rows for which a policy of an earlier version may have had another result."""
    is_changed = np.zeros(len(among), bool)
    if not rule.uses_own_values and _has_any(among):
        term, _ = compiled(ScanFilter(rule.where, mentions=Mentions.EVERYWHERE))
        if term is not None:
            is_changed[among] = records.may_have_differed(term, among, matches=matches)
    if not rule.reads_schemas and _has_any(among):
        for changed in (
            _with_prefixed_values(rule.where),
            _with_former_result(rule.where, rule.mentions, not matches),
        ):
            if changed is not None:
                is_changed |= records.matching(changed, Prefilter(()), among)
    return is_changed


@lru_cache(maxsize=1024)
def _with_former_result(query: str, mentions: Mentions, result: bool) -> Term | None:
    """Return the term for the lines for which a query may have had a result in version 0.6.0, or
    None if it reads no derived field that has changed since."""
    term, _ = compiled(ScanFilter(query, mentions=mentions))
    return MayHaveBeen(result, term) if term and has_changed_fields(term) else None


@lru_cache(maxsize=1024)
def _with_prefixed_values(query: str) -> Term | None:
    """Return the term for the lines in which a query finds a value of ``@key.NAME`` or
    ``@written.NAME`` that version 0.6.0 did not, or None if it names no such field."""
    term, _ = compiled(ScanFilter(query, mentions=Mentions.EVERYWHERE))
    terms = [
        AllOf([Exists(field), Not(Exists(field.namesake).seeing(mentions=False))])
        for field, _ in (term.conditions() if term else ())
        if isinstance(field, PrefixedField)
    ]
    return AnyOf(terms) if terms else None


def _has_any(rows: Booleans) -> bool:
    """This has a fraction of the fixed cost of ``rows.any()``."""
    return bool(np.count_nonzero(rows))
