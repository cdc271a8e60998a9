"""The stages that rewrite a line or its labels: ``decolorize``, ``line_format``, ``label_format``.

If a template fails, the line or label keeps its value, and the line gets the label ``__error__``.
"""

from millstream_server.logs.formats.text import without_colours
from millstream_server.search.logql.pipeline.processed import ProcessedLine
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.templates.functions.limits import Budget, TemplateError
from millstream_server.search.logql.templates.functions.values import LabelMap
from millstream_server.search.logql.templates.nodes import ParsedTemplate
from millstream_server.search.logql.templates.parser import parse_template
from millstream_server.search.logql.templates.rendering import TemplateInput, render

_TEMPLATE_ERROR = "TemplateFormatErr"

#: Each label of ``label_format``, with its old name or its template.
Assignments = list[tuple[str, str | ParsedTemplate]]


def templates_of(stage: tree.Stage) -> list[ParsedTemplate]:
    """Return the templates of any stage."""
    if isinstance(stage, tree.LineFormat):
        return [parse_template(stage.template.text)]
    if isinstance(stage, tree.LabelFormat):
        return [source for _, source in assignments_of(stage) if not isinstance(source, str)]
    return []


def assignments_of(stage: tree.LabelFormat) -> Assignments:
    """Return the assignments of a stage, with parsed templates."""
    return [
        (name, source if isinstance(source, str) else parse_template(source.text))
        for name, source in stage.assignments
    ]


def decolorize(line: ProcessedLine) -> None:
    """Run ``| decolorize``."""
    if not line.resolved_text:  # Decoded JSON has no colour codes.
        line.replace_text(without_colours(line.text))


def format_line(template: ParsedTemplate, line: ProcessedLine) -> None:
    """Run ``| line_format``."""
    text = _rendered(template, _input_for([template], line), line)
    if text is not None:
        line.replace_text(text)


def format_labels(assignments: Assignments, line: ProcessedLine) -> None:
    """Run ``| label_format``. All its templates see the labels as they are before the first one."""
    given = None
    for name, source in assignments:
        if isinstance(source, str):
            if value := line.get(source):
                line.remove(source)
                line.assign(name, value)
            continue
        if given is None:
            given = _input_for([each for _, each in assignments if not isinstance(each, str)], line)
        text = _rendered(source, given, line)
        if text is not None:
            line.assign(name, text)


def _input_for(templates: list[ParsedTemplate], line: ProcessedLine) -> TemplateInput:
    if any(template.reads_all_labels for template in templates):
        labels = LabelMap(line.labels() | line.unhidden_fields())
    else:
        labels = LabelMap({name: line.get(name) for each in templates for name in each.labels})
    return TemplateInput(labels, line.text, line.time_ns)


def _rendered(template: ParsedTemplate, given: TemplateInput, line: ProcessedLine) -> str | None:
    if line.budget is None:
        line.budget = Budget()
    try:
        return render(template, given, line.budget)
    except TemplateError as error:
        line.fail(_TEMPLATE_ERROR, str(error))
        return None
