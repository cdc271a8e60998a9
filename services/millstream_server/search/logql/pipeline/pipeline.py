"""A stream selector and its stages, as a ``Term``."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from millstream_server.logs.columns.cells import CellReadings, CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.members import Fields
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki import streams
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.language.parser import QueryError
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.pipeline.formats import templates_of
from millstream_server.search.logql.pipeline.label_filters import acceptor_for, filter_for
from millstream_server.search.logql.pipeline.line_filters import text_filter_for
from millstream_server.search.logql.pipeline.parser_labels import labels_by_field, parser_labels_of
from millstream_server.search.logql.pipeline.processed import (
    ERROR,
    ERROR_DETAILS,
    Filter,
    Needed,
    ProcessedLine,
)
from millstream_server.search.logql.pipeline.required_literals import required_by
from millstream_server.search.logql.pipeline.stages import (
    function_for,
    may_change,
    names_read,
)
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.parser import parse_log_query
from millstream_server.search.logql.templates.functions.table import TIMESTAMP
from millstream_server.search.terms.term import FieldCondition

_ALWAYS_PRESENT = (streams.TOPIC, streams.SERVICE_NAME, streams.DETECTED_LEVEL)


def pipeline_for(text: str, parser_fields: Iterable[str] = ()) -> "Pipeline":
    """Return the pipeline of a scan's filter. Raises QueryError."""
    try:
        return Pipeline(parse_log_query(text, may_match_all=True), parser_fields=parser_fields)
    except LogQLError as error:
        raise QueryError(str(error), 0) from None


class Pipeline:
    """Selects lines, and computes their labels. If the caller names the labels that it ``reads``,
    all other labels may be missing or wrong. ``parser_fields`` are those of the topic's parsers."""

    def __init__(
        self,
        query: tree.LogQuery,
        reads: Iterable[str] | None = None,
        parser_fields: Iterable[str] = (),
    ) -> None:
        self.query = query
        #: The matchers of the selector that can exclude a line.
        self.matchers = [matcher for matcher in query.matchers if not _selects_all(matcher)]
        self._selector = [(matcher.name, acceptor_for(matcher)) for matcher in self.matchers]
        self._present = {
            *_ALWAYS_PRESENT,
            *(name for name, accepts in self._selector if not accepts("")),
        }
        #: True if a line's text may differ from its stored text.
        self.changes_text = False
        #: The filters of the stored text. They run first, because they need no labels.
        self.line_filters: list[tree.LineFilter] = []
        #: The other stages that have an effect.
        self.stages: list[tree.Stage] = []
        for stage in query.stages:
            if not _accepts_all(stage):
                self._add(stage)
        #: True if one of ``stages`` can exclude a line.
        self.has_later_filters = any(map(_is_filter, self.stages))
        #: The templates of all stages.
        self.templates = [template for stage in self.stages for template in templates_of(stage)]
        #: True if the lines must come with their ``time_ns``.
        self.reads_time = any(TIMESTAMP in template.functions for template in self.templates)
        self._text_filters = list(map(text_filter_for, self.line_filters))
        self._needed = None if reads is None else self._needed_for(reads)
        #: The label for each field of a parser that may be read.
        self.parser_labels = {
            field: name
            for field, name in labels_by_field(parser_fields).items()
            if self._needed is None or (name in self._needed and name not in self._present)
        }
        self._functions = [function_for(stage, self._needed) for stage in self.stages]
        self._matches_by_processing = reads is not None or self.has_later_filters
        tests = list(self._tests_of_cells())
        self._cell_tests = [test for test in tests if test is not None]
        #: True if ``decide`` leaves only the lines with irregular cells open.
        self.cells_suffice = all(tests) and not self._text_filters
        self._last: tuple[ParsedLine | None, ProcessedLine | None] = None, None

    def keeps(self, name: str) -> bool:
        """True if no stage or parser can add, change or remove a label."""
        return self._is_kept(name, self.stages)

    def fields_for(self, name: str) -> list[str]:
        """Return the fields of parsers that supply a label."""
        if name in self._present:
            return []
        added = name.removesuffix(streams.EXTRACTED)
        labels = (name, added) if added in streams.ADDED_LABELS else (name,)
        return [field for field, label in self.parser_labels.items() if label in labels]

    def process(self, line: ParsedLine) -> ProcessedLine | None:
        """Return a line after all stages, or None if it is filtered out."""
        if self._last[0] is not line:
            self._last = line, self._run(line)
        return self._last[1]

    def matches(self, line: ParsedLine) -> bool:
        if self._matches_by_processing:
            return self.process(line) is not None
        return self._passes_text_filters(_text_of(line)) and all(
            accepts(streams.stream_label(line, name)) for name, accepts in self._selector
        )

    def decide(self, table: CellTable) -> MatchVerdict:
        none, possible = table.undecided()
        certain = possible.copy() if self.cells_suffice else none
        for field, accepts in self._cell_tests:
            verdict = table.test(field, accepts)
            certain = certain & verdict.certain
            possible = possible & verdict.possible
        return MatchVerdict(certain, possible)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())

    def required(self) -> Requirements:
        return required_by(self.query)

    def conditions(self) -> Iterator[FieldCondition]:
        return (FieldCondition(LineField(field), "text") for field, _ in self._cell_tests)

    def _add(self, stage: tree.Stage) -> None:
        if isinstance(stage, tree.LineFilter) and not self.changes_text:
            self.line_filters.append(stage)
            return
        self.stages.append(stage)
        self.changes_text |= isinstance(stage, tree.Unpack | tree.Decolorize | tree.LineFormat)

    def _needed_for(self, reads: Iterable[str]) -> Needed:
        if any(template.reads_all_labels for template in self.templates):
            return None
        names = {*reads, ERROR, ERROR_DETAILS}
        names.update(*map(names_read, (*self.matchers, *self.stages)))
        # Such a label depends on the labels whose names it had to avoid.
        return None if any(name.endswith(streams.EXTRACTED) for name in names) else frozenset(names)

    def _is_kept(self, name: str, stages: Sequence[tree.Stage]) -> bool:
        if self.fields_for(name):
            return False
        return not any(may_change(each, name, is_present=name in self._present) for each in stages)

    def _tests_of_cells(self) -> Iterator[tuple[str, Callable[[CellReadings], bool]] | None]:
        """Yield a field and the test of its cells for each filter, or None if it needs the line."""
        for matcher in self.matchers:
            test = partial(_passes, filter_for(matcher), matcher.name)
            yield (
                None if matcher.name == streams.TOPIC else (streams.label_field(matcher.name), test)
            )
        for index, stage in enumerate(self.stages):
            if isinstance(stage, tree.LineFilter):
                yield None
            elif isinstance(stage, tree.LabelFilter):
                name, *others = names_read(stage)
                if others or name == streams.TOPIC or not self._is_kept(name, self.stages[:index]):
                    yield None
                else:
                    field = streams.label_field(name, or_metadata=True)
                    yield field, partial(_passes, filter_for(stage), name)

    def _passes_text_filters(self, text: str) -> bool:
        return not self._text_filters or all(accepts(text) for accepts in self._text_filters)

    def _stream_labels(self, line: ParsedLine) -> streams.Labels:
        if self._needed is None or streams.split_headers(line.headers)[0] is not None:
            return streams.stream_labels(line)
        labels = {streams.TOPIC: line.topic}
        for name in streams.DERIVED_FROM:
            if name in self._needed and (value := streams.derived_label(line, name)):
                labels[name] = value
        return labels

    def _run(self, line: ParsedLine) -> ProcessedLine | None:
        text = _text_of(line)
        if not self._passes_text_filters(text):
            return None
        labels = self._stream_labels(line)
        for name, accepts in self._selector:
            if not accepts(labels.get(name, "")):
                return None
        metadata = streams.structured_metadata(line.headers, labels) if line.headers else {}
        processed = ProcessedLine(text, labels, metadata)
        processed.headers = line.headers
        if self.parser_labels:
            processed.fields = parser_labels_of(line, self.parser_labels, labels)
        if self.reads_time:
            assert line.time_ns is not None
            processed.time_ns = line.time_ns
        if line.resolved_value != line.value:
            processed.resolved_text = line.resolved_value.decode("utf-8", "replace")
        if text == line.text:
            processed.members = _written_members(line)
        for function in self._functions:
            if function(processed) is False:
                return None
        return processed


def _text_of(line: ParsedLine) -> str:
    return line.value.decode("utf-8", "replace")


def _written_members(line: ParsedLine) -> Fields | None:
    """Return the line's parsed JSON, unless the line's format may have changed the members."""
    layer = line.json
    if layer and not (layer.lifted_keys or layer.is_repaired or BYTES_KEY in layer.fields):
        return layer.fields
    return None


def _accepts_all(stage: tree.Stage) -> bool:
    """Recognize the filters without effect that Grafana's query builder and variables write."""
    if isinstance(stage, tree.LineFilter):
        return stage.operator in ("|=", "|~") and "" in stage.values
    return isinstance(stage, tree.Matcher) and (stage.operator, stage.value) == ("=~", ".*")


def _selects_all(matcher: tree.Matcher) -> bool:
    needs_value = (matcher.operator, matcher.value) in (("=~", ".+"), ("!=", ""))
    return _accepts_all(matcher) or (needs_value and matcher.name in _ALWAYS_PRESENT)


def _is_filter(stage: tree.Stage) -> bool:
    return isinstance(stage, tree.LineFilter | tree.LabelFilter)


def _passes(passes: Filter, name: str, cell: CellReadings) -> bool:
    return passes(ProcessedLine("", {name: cell.value or ""}, {}))
