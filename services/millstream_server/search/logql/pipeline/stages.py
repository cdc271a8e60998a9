"""Turns each stage of a pipeline into a function, and describes its effect on labels."""

from collections.abc import Callable
from functools import partial

from millstream_server.logs.line.streams import EXTRACTED
from millstream_server.search.language.patterns import Regex
from millstream_server.search.logql.pipeline.label_filters import acceptor_for, filter_for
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
from millstream_server.search.logql.syntax import tree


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
        case tree.LabelFormat():
            return partial(_rename, stage)
        case tree.Drop() | tree.Keep():
            listed: _Listed = [
                (label, None) if isinstance(label, str) else (label.name, acceptor_for(label))
                for label in stage.labels
            ]
            return partial(_drop if isinstance(stage, tree.Drop) else _keep, listed)
    assert isinstance(stage, tree.LabelFilter)
    return filter_for(stage)


def text_filter_for(stage: tree.LineFilter) -> Callable[[str], bool]:
    """Return the test of a line's text."""
    values = stage.values
    is_positive = stage.operator in ("|=", "|~")
    if stage.operator in ("|=", "!="):
        return lambda text: any(value in text for value in values) == is_positive
    patterns = list(map(Regex, values))
    return lambda text: any(each.first_match(text) is not None for each in patterns) == is_positive


def names_read(stage: tree.Stage) -> set[str]:
    """Return the labels by which a stage filters lines, or that it renames."""
    match stage:
        case tree.Junction():
            return {name for part in stage.filters for name in names_read(part)}
        case tree.Matcher() | tree.Comparison():
            return {stage.name}
        case tree.LabelFormat():
            return {old for _, old in stage.assignments if isinstance(old, str)}
    return set()


def may_change(stage: tree.Stage, name: str, *, is_present: bool) -> bool:
    """True if a stage can add, change or remove a label. ``is_present`` says that every line is
    stored with the label, which protects it from parsers."""
    if name in (ERROR, ERROR_DETAILS) and may_fail(stage):
        return True
    match stage:
        case tree.Json() | tree.Logfmt() if stage.extractions:
            is_named = any(name == label for label, _ in stage.extractions)
            return not is_present and (is_named or name.endswith(EXTRACTED))
        case tree.Json() | tree.Logfmt() | tree.Unpack():
            return not is_present
        case tree.LabelFormat():
            return any(name in rename for rename in stage.assignments)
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
    return isinstance(stage, tree.Json | tree.Unpack | tree.Comparison)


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


def _rename(stage: tree.LabelFormat, line: ProcessedLine) -> None:
    for new, old in stage.assignments:
        if isinstance(old, str) and (value := line.get(old)):
            line.remove(old)
            line.remove(new)
            line.parsed[new] = value
