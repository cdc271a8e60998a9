"""Compares the parsers that a file was sealed with to those of its topic. No I/O.

A rule that was added, removed or altered affects only the rows that it selects and matches. After
``parser create billing --where service=billing``, the value summaries thus clear every row group
without that service.

A parser may hide a field on which another condition depends. So if any row of a row group has a
parser's layer, its value summary also has a mark, and the values that the conditions have seen.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from itertools import chain, compress
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from msgspec import ValidationError

from millstream_server.logs.columns.buffers import headers_of, string_array
from millstream_server.logs.columns.cells import IRREGULAR, Booleans, CellReadings, CellTable
from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.bulk.spelling.texts import SpelledTexts
from millstream_server.logs.fields.parsing.keys import SERVICE
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.parsers.definitions.rule import FieldTest, ParserRule
from millstream_server.logs.parsers.matching.compiled_rule import STATUS_FORMAT
from millstream_server.logs.parsers.matching.conditions import has_value, required_texts
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.sealing.format_changes.changes import TableChange, changes_since
from millstream_server.sealing.format_changes.definition import TableDefinition, current_table
from millstream_server.sealing.format_changes.recording import recorded_table
from millstream_server.sealing.format_changes.service_names import (
    spelling_mark,
    spelling_marks,
)
from millstream_server.storage.sealed.manifest import ParserRecord

# No column can have these names.
_PARSED_MARK = "\0parsed"
_TESTED_PREFIX = "\0tested:"


class RuleChange(NamedTuple):
    """A rule whose rows may be outdated."""

    rule: ParserRule
    #: True if the file was sealed with the rule.
    is_recorded: bool


class FileChanges(NamedTuple):
    """All differences between the way in which a file was parsed and the current one."""

    table: Sequence[TableChange]
    rules: Sequence[RuleChange] = ()
    #: The parsers with which the file was sealed.
    recorded: ParserSet = NO_PARSERS


@lru_cache(maxsize=256)
def file_changes(record: ParserRecord, parsers: ParserSet) -> FileChanges | None:
    """Return the changes since a file was sealed, or None if it is current."""
    try:
        recorded = ParserSet.decode(record.rules)
        old_statuses = _status_levels(recorded_table(record.table))
    except ValidationError:  # A later release has recorded the rules or the table.
        return FileChanges([TableChange()])
    if recorded.reads_events != parsers.reads_events:  # Every line is read differently.
        return FileChanges([TableChange()])
    table = changes_since(record.table)
    has_other_statuses = old_statuses != _status_levels(current_table())
    rules = [
        RuleChange(rule, is_recorded=False) for rule in parsers.rules if rule not in recorded.rules
    ]
    rules += [
        RuleChange(rule, is_recorded=True)
        for rule in recorded.rules
        if rule not in parsers.rules
        or _has_changed_name(rule, table)
        or (rule.has_status_level and has_other_statuses)
    ]
    return FileChanges(table, rules, recorded) if table or rules else None


def _status_levels(table: TableDefinition) -> Sequence[tuple[str, str]]:
    return next((row.code_levels for row in table.text_formats if row.name == STATUS_FORMAT), ())


def _has_changed_name(rule: ParserRule, changes: Sequence[TableChange]) -> bool:
    """A field of the rule may have become an alias, although its lines do not spell that word."""
    names = {name.rpartition(".")[2].lower() for _, name in rule.groups}
    words = (word for change in changes if not change.patterns for word in change.words)
    return any(word.text in names and not word.is_key for word in words)


def with_parser_marks(table: FieldTable, lines: ParsedLines, keys: pa.Array) -> FieldTable:
    """Return the columns of a row group that its value summary must describe."""
    marks: dict[str, Cells] = {}
    services = table.cells(SERVICE)
    if lines.raw.parsers and len(parsed := np.flatnonzero(_may_be_parsed(lines.layers))):
        tested = lines.layers.tested_cells
        marks = {_TESTED_PREFIX + name: cells for name, cells in tested.items()}
        marks[_PARSED_MARK] = Cells(np.zeros(table.row_count, np.intp), ["true"])
        unknown = Cells(np.zeros(len(parsed), np.intp), [IRREGULAR])
        services = tested.get(SERVICE) or services.replaced(parsed, unknown)
    marks |= spelling_marks(services, lines.raw, keys)
    return table._replace(columns={**table.columns, **marks})


def parsed_groups(summaries: CellTable) -> Booleans:
    """Return the row groups that may have been sealed with the layer of a parser."""
    return summaries.test(_PARSED_MARK, lambda cell: cell.exists).certain


def affected_groups(
    change: RuleChange, summaries: CellTable, required: Requirements = ()
) -> Booleans:
    """Return the row groups in which the value summaries do not rule out a change to the rows that
    have the ``required`` literals."""
    is_parsed = parsed_groups(summaries)
    is_affected = np.zeros(len(is_parsed), bool)
    for tests in change.rule.alternatives:
        is_possible = np.ones(len(is_parsed), bool)
        # A column may have more values than a condition sees, so it cannot decide a negation.
        for test in (test for test in tests if not test.is_negated):
            accepts = partial(_has_value, test)
            as_tested = summaries.test(_TESTED_PREFIX + test.field, accepts).possible
            as_stored = summaries.test(test.field, accepts).possible
            is_possible &= np.where(is_parsed, as_tested, as_stored)
            if test.field == SERVICE:
                is_possible &= _may_spell(accepts, required, summaries)
        is_affected |= is_possible
    return is_affected & is_parsed if change.is_recorded else is_affected


def listed_groups(rule: ParserRule, summaries: CellTable) -> Booleans:
    """Return the row groups whose summaries have all values that a rule's condition tests."""
    is_parsed = parsed_groups(summaries)
    is_listed = np.ones(len(is_parsed), bool)
    for field in {test.field for tests in rule.alternatives for test in tests}:
        as_tested = summaries.test(_TESTED_PREFIX + field, lambda _: True).certain
        as_stored = summaries.test(field, lambda _: True).certain
        is_listed &= np.where(is_parsed, as_tested, as_stored)
    return is_listed


def groups_by_parsers(
    groups: Sequence[int], rules: Sequence[ParserRule], summaries: CellTable, required: Requirements
) -> dict[ParserSet, list[int]]:
    """Divide row groups by the rules that may select a row with the ``required`` literals."""
    changes = (RuleChange(rule, is_recorded=False) for rule in rules)
    affected = [affected_groups(change, summaries, required) for change in changes]
    divided: dict[tuple[bool, ...], list[int]] = defaultdict(list)
    for group in groups:
        divided[tuple(is_affected[group] for is_affected in affected)].append(group)
    return {ParserSet(compress(rules, applies)): own for applies, own in divided.items()}


def _may_spell(
    accepts: Callable[[CellReadings], bool], required: Requirements, summaries: CellTable
) -> Booleans:
    """Return the row groups in which the rows of the accepted services may have some literals."""
    is_possible = summaries.undecided().possible
    for literals in required:
        marks = [spelling_mark(each) for each in literals if isinstance(each, str)]
        if marks and len(marks) == len(literals):
            is_possible &= np.any([summaries.test(mark, accepts).possible for mark in marks], 0)
    return is_possible


def affected_rows(changes: Sequence[RuleChange], lines: RawLines) -> Booleans:
    """Return the rows that any of the rules may select and match."""
    changed = ParserSet(change.rule for change in changes)
    is_affected = _may_contain_any([*chain(*map(required_texts, changed.rules))], lines)
    rows = np.flatnonzero(is_affected)
    if len(rows):
        candidates = lines.take(rows).with_parsers(changed)
        layers = ParsedLines(candidates).layers
        is_affected[rows] = _may_be_parsed(layers)
        for index in np.flatnonzero(layers.is_unsure_so_far & ~candidates.is_huge).tolist():
            is_affected[rows[index]] = candidates.line(index).parser_depth is not None
    return is_affected


def _may_contain_any(texts: Sequence[str], lines: RawLines) -> Booleans:
    """Return the rows that spell or may hide one of some texts, in their values or headers."""
    if not all(texts):
        return np.ones(len(lines), bool)
    bounds, _, header_values = headers_of(lines.headers.distinct.array)
    in_values, in_headers = (
        SpelledTexts(TextColumn.decoded(array)).may_contain_any(texts)
        for array in (lines.values, string_array(header_values))
    )
    in_sets: Booleans = np.diff(np.append(0, in_headers.cumsum())[bounds]) > 0
    return in_values | in_sets.take(lines.headers.codes)


def _may_be_parsed(layers: LayerChains) -> Booleans:
    return (layers.parser_depths >= 0) | layers.is_unsure_so_far


def _has_value(test: FieldTest, cell: CellReadings) -> bool:
    return has_value(test, cell.texts)
