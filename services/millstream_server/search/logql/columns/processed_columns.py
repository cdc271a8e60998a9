"""The labels of many lines, as the stages of a pipeline change them.

Each label that a query reads is one array of texts. For ``| json | status >= 500``, the first stage
fills the array of ``status`` wherever the stream and the metadata leave it empty, and the second
stage removes lines from ``is_kept``. No other label is extracted.
"""

from collections.abc import Callable, Collection, Iterable
from functools import cached_property, partial
from itertools import compress, repeat

import msgspec
import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Booleans, as_readings
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    identical_to,
    lengths_of,
    objects_of,
)
from millstream_server.logs.columns.table import Cells, FieldTable, Floats, Integers
from millstream_server.logs.columns.text_column import TextColumn, accepted_texts
from millstream_server.logs.columns.text_tests import TextPattern, TextTest
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.loki import streams
from millstream_server.logs.formats.text import COLOUR
from millstream_server.search.logql.columns.captured_labels import pattern_labels, regexp_labels
from millstream_server.search.logql.columns.json_labels import JsonLabels
from millstream_server.search.logql.columns.label_values import LabelValues
from millstream_server.search.logql.columns.line_filters import passing_texts
from millstream_server.search.logql.columns.logfmt_labels import logfmt_values
from millstream_server.search.logql.columns.parser_labels import parser_values
from millstream_server.search.logql.pipeline.addresses import address_test
from millstream_server.search.logql.pipeline.formats import assignments_of
from millstream_server.search.logql.pipeline.label_filters import (
    COMPARISONS,
    acceptor_for,
    conversion_error,
)
from millstream_server.search.logql.pipeline.parsers import json_error
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS
from millstream_server.search.logql.pipeline.stages import names_read
from millstream_server.search.logql.pipeline.text_parsers import captured_names
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.line_patterns import parse_pattern
from millstream_server.search.logql.templates.functions.limits import STEP_COST, WORK_MAX
from millstream_server.search.logql.templates.nodes import Label, ParsedTemplate
from millstream_server.search.logql.templates.parser import parse_template
from millstream_server.search.logql.units import Unit, convert

# A line whose templates write more is left to `Pipeline.process`, which applies their limits.
_WRITTEN_PER_LINE_MAX = 1 << 16
_WRITTEN_MAX = 1 << 25
# Each text and label takes up to two steps, so this many cannot exceed the limit on work.
_TEMPLATE_NODES_MAX = WORK_MAX // STEP_COST // 2


class LineColumns(msgspec.Struct, frozen=True):
    """The lines on which a pipeline runs. Each function is called only if a stage needs it."""

    count: int
    topic: str
    read_texts: Callable[[], TextColumn]
    #: Returns the cells of a ``label_field``.
    read_cells: Callable[[str], Cells]
    read_lines: Callable[[], ParsedLines]
    #: Returns the cells of ``JSON_OBJECT_FIELD`` and each ``json_field``, if the lines are sealed.
    read_stored: Callable[[Collection[str]], FieldTable] | None = None
    #: The texts for ``| json``, if the query has added fields from other versions of a schema.
    resolved_texts: TextColumn | None = None

    def label(self, name: str, *, or_metadata: bool) -> LabelValues:
        """Return a label as it is stored."""
        if name == streams.TOPIC:
            return LabelValues(np.full(self.count, self.topic, object), np.zeros(self.count, bool))
        cells = self.read_cells(streams.label_field(name, or_metadata=or_metadata))
        texts = (
            "" if cell is IRREGULAR else as_readings(cell).value or "" for cell in cells.distinct
        )
        return LabelValues(objects_of(texts, len(cells.distinct))[cells.codes], cells.irregular())


def processed_columns(
    pipeline: Pipeline,
    lines: LineColumns,
    reads: Iterable[str] = (),
    among: "Booleans | None" = None,
) -> "ProcessedColumns | None":
    """Run the stages after the selector and the line filters, for the labels that the stages and
    the caller read. Returns None if the pipeline can only run line by line."""
    names = labels_read(pipeline, reads)
    if not runs_on_columns(pipeline, names):
        return None
    columns = ProcessedColumns(pipeline, lines, names)
    if among is not None:
        columns.is_kept &= among
    for stage in pipeline.stages:
        columns.run(stage)
    return columns


def labels_read(pipeline: Pipeline, reads: Iterable[str]) -> list[str]:
    """Return the labels that the stages read, and those that the caller ``reads``."""
    return sorted({*reads, ERROR}.union(*map(names_read, pipeline.stages)))


def runs_on_columns(pipeline: Pipeline, names: Iterable[str]) -> bool:
    """False if only ``Pipeline.process`` can determine these labels."""
    if any(name.endswith(streams.EXTRACTED) for name in names):
        return False
    for stage in pipeline.stages:
        if isinstance(stage, tree.Unpack) or (isinstance(stage, tree.Logfmt) and stage.strict):
            return False
    if sum(len(template.nodes) for template in pipeline.templates) > _TEMPLATE_NODES_MAX:
        return False
    return all(template.only_inserts_labels for template in pipeline.templates)


class ProcessedColumns:
    """Like a ``ProcessedLine`` for each line."""

    def __init__(self, pipeline: Pipeline, lines: LineColumns, names: list[str]) -> None:
        self._pipeline = pipeline
        self._lines = lines
        self._names = names
        self._labels: dict[str, Objects] = {}
        # The lines in which only a user's parser supplies a label, so that a stage may replace it.
        self._is_field: dict[str, Booleans] = {}
        # None until a stage changes the text.
        self._changed_texts: TextColumn | None = None
        self._resolved_texts = lines.resolved_texts
        # The characters that templates have written for each line.
        self._written = np.zeros(lines.count, np.intp)
        #: The lines that have passed all filters so far.
        self.is_kept = np.ones(lines.count, bool)
        #: The lines about which this object says nothing.
        self.is_unsure = np.zeros(lines.count, bool)

    @property
    def texts(self) -> TextColumn:
        """The text of each line. It is valid only for the lines that are kept."""
        return self._stored_texts if self._changed_texts is None else self._changed_texts

    @cached_property
    def _stored_texts(self) -> TextColumn:
        return self._lines.read_texts()

    def get(self, name: str) -> Objects:
        """Return the values of a label, which are empty where the label is missing."""
        if name not in self._labels:
            self._labels[name], is_unsure = self._lines.label(name, or_metadata=True)
            self.is_unsure |= is_unsure & self.is_kept
            if fields := self._pipeline.fields_for(name):
                self._fill_from_parsers(name, fields)
        return self._labels[name]

    def fail(self, rows: Booleans, kind: str, details: str) -> None:
        """Record the error of a stage, except in lines for which an earlier stage has failed."""
        if rows.any():
            is_first = rows & ~booleans_of(self.get(ERROR))
            self.get(ERROR)[is_first] = kind
            if ERROR_DETAILS in self._names:
                self.get(ERROR_DETAILS)[is_first] = details

    def numbers(self, name: str, unit: Unit, among: Booleans) -> tuple[Floats, Booleans]:
        """Convert a label that some lines have. Returns the numbers, and which are valid."""
        texts = self.get(name)[among].tolist()
        found = TextColumn.of(texts).decimals() if unit == "number" else np.full(len(texts), np.nan)
        is_other = np.isnan(found)
        others = list(compress(texts, is_other.tolist()))
        converted = {text: convert(text, unit) for text in set(others)}
        results = list(map(converted.__getitem__, others))
        found[is_other] = np.array(results, np.float64)
        numbers = np.zeros(len(among))
        numbers[among] = found
        is_number = among.copy()
        is_number[np.flatnonzero(among)[is_other]] = ~identical_to(results, None)
        return numbers, is_number

    def run(self, stage: tree.Stage) -> None:
        """Run one stage."""
        match stage:
            case tree.Json():
                self._parse_json(stage)
            case tree.Logfmt():
                self._parse_logfmt(stage)
            case tree.Regexp() | tree.Pattern():
                self._capture(stage)
            case tree.Decolorize():
                self._changed_texts = self.texts.without(COLOUR.pattern)
                if self._resolved_texts is not None:
                    self._resolved_texts = self._resolved_texts.without(COLOUR.pattern)
            case tree.LineFormat():
                texts = self._rendered(parse_template(stage.template.text))
                self._changed_texts = TextColumn.of(texts.tolist())
                self._resolved_texts = None
            case tree.LabelFormat():
                self._format_labels(stage)
            case tree.LineFilter():
                self.is_kept = passing_texts(stage, self.texts, self.is_kept)
            case tree.Drop():
                self._drop(stage)
            case tree.Keep():
                self._keep(stage)
            case tree.Matcher() | tree.Comparison() | tree.AddressMatcher() | tree.Junction():
                self.is_kept = self._passing(stage, self.is_kept)
            case _:
                raise AssertionError(f"{stage} cannot run on columns")

    def _fill_from_parsers(self, name: str, fields: list[str]) -> None:
        found = parser_values(self._lines.read_lines(), fields)
        is_missing = ~booleans_of(self._labels[name])
        self._labels[name][is_missing] = found.texts[is_missing]
        self._is_field[name] = is_missing
        self.is_unsure |= found.is_unsure & is_missing & self.is_kept

    def _parse_json(self, stage: tree.Json) -> None:
        is_left = self.is_kept
        if self._lines.read_stored and self._changed_texts is None and not stage.extractions:
            fields = [streams.JSON_OBJECT_FIELD, *map(streams.json_field, self._names)]
            is_left = self._take_stored_json(self._lines.read_stored(fields))
        if not is_left.any():
            return
        rows = np.flatnonzero(is_left)
        texts = self.texts if self._resolved_texts is None else self._resolved_texts
        labels = JsonLabels(stage, texts.only(is_left))
        self.is_unsure[rows[labels.is_unsure]] = True
        self._extract(self._names, labels.values, is_left)
        has_failed = is_left.copy()
        has_failed[rows] = labels.has_failed
        self.fail(has_failed, *json_error(stage))

    def _take_stored_json(self, stored: FieldTable) -> Booleans:
        """Run ``| json`` on the kept lines whose cells suffice, and return the other kept lines."""
        objects = stored.cells(streams.JSON_OBJECT_FIELD)
        cells = {name: stored.cells(streams.json_field(name)) for name in self._names}
        is_left = self.is_kept & objects.irregular()
        for name in self._names:
            rows = np.flatnonzero(self.is_kept & ~is_left & cells[name].irregular())
            is_left[rows] = self._is_replaceable(name, rows)
        is_known = self.is_kept & ~is_left

        def values_of(name: str) -> LabelValues:
            return LabelValues.of(cells[name]._replace(codes=cells[name].codes[is_known]))

        self._extract(self._names, values_of, is_known)
        self.fail(is_known & objects.missing(), *json_error(tree.Json()))
        return is_left

    def _parse_logfmt(self, stage: tree.Logfmt) -> None:
        values_of = partial(logfmt_values, stage, self.texts.only(self.is_kept))
        self._extract(self._names, values_of, self.is_kept)

    def _capture(self, stage: tree.Regexp | tree.Pattern) -> None:
        names = [name for name in captured_names(stage) if name in self._names]
        if not names or not self.is_kept.any():
            return
        lines = self.texts.only(self.is_kept)
        labels: dict[str, Objects] | None
        if isinstance(stage, tree.Pattern):
            labels = pattern_labels(parse_pattern(stage.expression), lines, names)
        else:
            labels = regexp_labels(stage.expression, lines, names)
        if labels is None:
            self.is_unsure |= self.is_kept
            return
        rows = np.flatnonzero(self.is_kept)
        for name in labels.keys() & streams.MILLSTREAM_LABELS:
            # Only the line's headers show whether the capture replaces this label.
            self.is_unsure[rows[booleans_of(labels[name]) & booleans_of(self.get(name)[rows])]] = (
                True
            )
        is_unsure = np.zeros(len(lines), bool)
        self._extract(names, lambda name: LabelValues(labels[name], is_unsure), self.is_kept)

    def _is_replaceable(self, name: str, rows: Integers) -> Booleans:
        """Return those of some lines in which a parser stage can set a label."""
        is_missing = ~booleans_of(self.get(name)[rows])
        return is_missing | self._is_field[name][rows] if name in self._is_field else is_missing

    def _extract(
        self, names: list[str], values_of: Callable[[str], LabelValues], among: Booleans
    ) -> None:
        """Fill the labels that some lines lack."""
        rows = np.flatnonzero(among)
        for name in names:
            texts = self.get(name)
            is_missing = self._is_replaceable(name, rows)
            is_field = self._is_field.get(name)
            if is_missing.any():
                found = values_of(name)
                self.is_unsure[rows[is_missing & found.is_unsure]] = True
                if is_field is not None:
                    is_missing &= booleans_of(found.texts)
                    is_field[rows[is_missing]] = False
                texts[rows[is_missing]] = found.texts[is_missing]

    def _format_labels(self, stage: tree.LabelFormat) -> None:
        assignments = assignments_of(stage)
        rendered: dict[str, Objects] = {}
        for name, source in assignments:
            if isinstance(source, str):
                rows = booleans_of(self.get(source))
                texts = self.get(source)[rows]
                self.get(source)[rows] = ""
            else:
                rendered = rendered or {
                    label: self._rendered(template)
                    for label, template in assignments
                    if not isinstance(template, str)
                }
                rows = self.is_kept
                texts = rendered[name][rows]
            self.get(name)[rows] = texts
            if name in self._is_field:
                self._is_field[name][rows] = False

    def _rendered(self, template: ParsedTemplate) -> Objects:
        """Return the output of a template that only inserts labels, for the kept lines."""
        lengths = {name: lengths_of(self.get(name).tolist()) for name in template.labels}
        parts: list[str | Label] = [
            node for node in template.nodes if isinstance(node, str | Label)
        ]
        for part in parts:
            self._written += len(part) if isinstance(part, str) else lengths[part.name]
        is_small = self.is_kept & (self._written <= _WRITTEN_PER_LINE_MAX)
        if self._written[is_small].sum() > _WRITTEN_MAX:
            is_small[:] = False
        self.is_unsure |= self.is_kept & ~is_small
        count = int(is_small.sum())
        values = {name: self.get(name)[is_small].tolist() for name in template.labels}
        pieces = [
            repeat(part, count) if isinstance(part, str) else values[part.name] for part in parts
        ]
        texts = np.full(self._lines.count, "", object)
        if pieces:
            texts[is_small] = objects_of(map("".join, zip(*pieces, strict=True)), count)
        return texts

    def _drop(self, stage: tree.Drop) -> None:
        selected = {name: self._selected(stage, name) for name in self._names}
        if ERROR_DETAILS in selected:
            selected[ERROR_DETAILS] |= selected[ERROR]
        for name, rows in selected.items():
            self.get(name)[rows] = ""

    def _keep(self, stage: tree.Keep) -> None:
        for name in self._names:
            if name not in (ERROR, ERROR_DETAILS):
                self.get(name)[~self._selected(stage, name)] = ""

    def _selected(self, stage: tree.Drop | tree.Keep, name: str) -> Booleans:
        rows = np.full(self._lines.count, name in stage.labels)
        for label in stage.labels:
            if isinstance(label, tree.Matcher) and label.name == name:
                rows |= accepted_values(label, self.get(name))
        return rows

    def _passing(self, condition: tree.LabelFilter, among: Booleans) -> Booleans:
        """Return those of some lines that pass. Only these lines may get an error."""
        if isinstance(condition, tree.Comparison):
            return self._comparing(condition, among)
        if isinstance(condition, tree.Matcher):
            passes = among.copy()
            passes[among] = accepted_values(condition, self.get(condition.name)[among])
            return passes
        if isinstance(condition, tree.AddressMatcher):
            values = self.get(condition.name)
            passes = among & booleans_of(values)
            found = accepted_texts(address_test(condition.addresses), values[passes].tolist())
            passes[passes] = found if condition.operator == "=" else ~found
            return passes
        if condition.operator == "and":
            for part in condition.filters:
                among = self._passing(part, among)
            return among
        passes = np.zeros(len(among), bool)
        for part in condition.filters:
            passes |= self._passing(part, among & ~passes)
        return passes

    def _comparing(self, comparison: tree.Comparison, among: Booleans) -> Booleans:
        has_label = among & booleans_of(self.get(comparison.name))
        numbers, is_number = self.numbers(comparison.name, comparison.unit, has_label)
        self.fail(has_label & ~is_number, *conversion_error(comparison))
        passes: Booleans = COMPARISONS[comparison.operator](numbers, comparison.value)
        return has_label & (passes | ~is_number)


def accepted_values(matcher: tree.Matcher, values: Objects) -> Booleans:
    """Return the values of a label that a matcher accepts."""
    if matcher.operator in ("=", "!="):
        found: Booleans = np.equal(values, np.array(matcher.value, object))
    else:
        accepts = acceptor_for(tree.Matcher(matcher.name, "=~", matcher.value))
        kernel = TextPattern(f"^(?s:{matcher.value})$")
        found = accepted_texts(TextTest(accepts, kernel), values.tolist())
    return ~found if matcher.operator.startswith("!") else found
