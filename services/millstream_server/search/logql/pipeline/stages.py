"""Turns each stage of a pipeline into a function, and describes its effect on labels."""

from collections.abc import Callable
from functools import partial

from millstream_server.logs.fields.loki.streams import EXTRACTED, MILLSTREAM_LABELS
from millstream_server.search.logql.pipeline.formats import (
    assignments_of,
    decolorize,
    format_labels,
    format_line,
    templates_of,
)
from millstream_server.search.logql.pipeline.label_filters import acceptor_for, filter_for
from millstream_server.search.logql.pipeline.line_filters import text_filter_for
from millstream_server.search.logql.pipeline.parsers import (
    extract_json,
    extract_logfmt,
    unpack,
)
from millstream_server.search.logql.pipeline.processed import (
    ERROR,
    ERROR_DETAILS,
    Change,
    Filter,
    Needed,
    ProcessedLine,
)
from millstream_server.search.logql.pipeline.text_parsers import (
    captured_names,
    extract_pattern,
    extract_regexp,
)
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.line_patterns import parse_pattern
from millstream_server.search.logql.templates.functions.table import LINE
from millstream_server.search.logql.templates.parser import parse_template


def function_for(stage: tree.Stage, needed: Needed) -> Filter | Change:
    """Return the function that runs a stage."""
    match stage:
        case tree.LineFilter():
            accepts = text_filter_for(stage)
            return lambda line: accepts(line.text)
        case tree.Json():
            return partial(extract_json, stage, needed)
        case tree.Logfmt():
            return partial(extract_logfmt, stage)
        case tree.Unpack():
            return unpack
        case tree.Regexp():
            return partial(extract_regexp, stage)
        case tree.Pattern():
            return partial(extract_pattern, parse_pattern(stage.expression))
        case tree.Decolorize():
            return decolorize
        case tree.LineFormat():
            return partial(format_line, parse_template(stage.template.text))
        case tree.LabelFormat():
            return partial(format_labels, assignments_of(stage))
        case tree.Drop() | tree.Keep():
            listed: _Listed = [
                (label, None) if isinstance(label, str) else (label.name, acceptor_for(label))
                for label in stage.labels
            ]
            return partial(_drop if isinstance(stage, tree.Drop) else _keep, listed)
    return filter_for(stage)


def names_read(stage: tree.Stage) -> set[str]:
    """Return the labels by which a stage filters lines, or that it renames or inserts."""
    match stage:
        case tree.Junction():
            return {name for part in stage.filters for name in names_read(part)}
        case tree.Matcher() | tree.Comparison() | tree.AddressMatcher():
            return {stage.name}
    names = {name for template in templates_of(stage) for name in template.labels}
    if isinstance(stage, tree.LabelFormat):
        names.update(old for _, old in stage.assignments if isinstance(old, str))
    return names


def reads_text(stage: tree.Stage) -> bool:
    """True if the result of a stage can depend on the text of a line."""
    if isinstance(stage, tree.LabelFormat):
        return any(LINE in template.functions for template in templates_of(stage))
    return isinstance(stage, tree.LineFilter | tree.Parser | tree.Decolorize | tree.LineFormat)


def may_change(stage: tree.Stage, name: str, *, is_present: bool) -> bool:
    """True if a stage can add, change or remove a label. ``is_present`` says that every line is
    stored with the label, which protects it from most parsers."""
    if name in (ERROR, ERROR_DETAILS) and may_fail(stage):
        return True
    match stage:
        case tree.Json() | tree.Logfmt() if stage.extractions:
            is_named = any(name == label for label, _ in stage.extractions)
            return not is_present and (is_named or name.endswith(EXTRACTED))
        case tree.Json() | tree.Logfmt() | tree.Unpack():
            return not is_present
        case tree.Regexp() | tree.Pattern():
            if name in captured_names(stage):
                return not is_present or name in MILLSTREAM_LABELS
            return not is_present and name.endswith(EXTRACTED)
        case tree.LabelFormat():
            return any(name in assignment for assignment in stage.assignments)
        case tree.Drop():
            names = [label if isinstance(label, str) else label.name for label in stage.labels]
            return name in names or (name == ERROR_DETAILS and ERROR in names)
        case tree.Keep():
            return name not in stage.labels
    return False


def may_fail(stage: tree.Stage) -> bool:
    """True if a stage can give a line an error."""
    if isinstance(stage, tree.Junction):
        return any(map(may_fail, stage.filters))
    if isinstance(stage, tree.Logfmt):
        return stage.strict
    # Even a template that only inserts labels can exceed the limit on its output.
    return isinstance(stage, tree.Json | tree.Unpack | tree.Comparison) or bool(templates_of(stage))


_Listed = list[tuple[str, Callable[[str], bool] | None]]


def _selected(listed: _Listed, line: ProcessedLine) -> set[str]:
    return {name for name, accepts in listed if accepts is None or accepts(line.get(name))}


def _drop(listed: _Listed, line: ProcessedLine) -> None:
    for name in _selected(listed, line):
        line.remove(name)
        if name == ERROR:
            line.remove(ERROR_DETAILS)


def _keep(listed: _Listed, line: ProcessedLine) -> None:
    kept = _selected(listed, line) | {ERROR, ERROR_DETAILS}
    for name in {*line.stream, *line.metadata, *line.parsed, *line.fields} - kept:
        line.remove(name)
