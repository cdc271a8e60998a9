"""Prints parsers, and their results on sample lines."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from millstream.shared.wording import counted
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Output, Table
from millstream_server.cli.invocation.wrapping import wrapped_for
from millstream_server.runtime.text.control_characters import visible

if TYPE_CHECKING:
    from millstream import ParserInfo, ParserSample, ParserTrial

_COLUMNS = (
    *(Column(key, key) for key in ("name", "topics", "where", "fields")),
    *(Column(key, key, wide=True) for key in ("syntax", "format", "updated")),
)
# Each takes a line for every field.
_MATCHED_SAMPLES = 3


def note_changes(invocation: Invocation, actions: Mapping[str, str]) -> None:
    """Print the outcome for each parser on stderr."""
    for name, action in actions.items():
        if invocation.dry_run and action != "unchanged":
            invocation.output.note(f"would {action.removesuffix('d')} parser {name}")
        else:
            invocation.output.note(f"parser {name} {action}")


def show_parsers(output: Output, parsers: Sequence["ParserInfo"]) -> None:
    """Print a row for each parser."""
    empty = "No parsers. `millstream parser create` creates one."
    output.show(document(parsers), Table(_COLUMNS, list(map(_facts, parsers)), empty=empty))


def show_parser(output: Output, info: "ParserInfo") -> None:
    """Print all facts of a parser."""
    if not output.prints_tables:
        output.show(document(info))
        return
    for name, text in _facts(info).items():
        if text:
            output.line(f"{name.capitalize() + ':':13} {visible(text)}")


def print_trial(output: Output, trial: "ParserTrial") -> None:
    """Print the samples, the share that matches and the warnings, unless the output is a
    document."""
    if not output.prints_tables:
        return
    matched = [sample for sample in trial.samples if sample.matched]
    for sample in matched[:_MATCHED_SAMPLES]:
        _print_fields(output, sample)
    if unmatched := [sample for sample in trial.samples if not sample.matched]:
        output.line("Lines that do not match:")
        for sample in unmatched:
            output.line(f"  {_first_line(sample.text)}")
        output.line("")
    if trial.tested_lines:
        percent = 100 * trial.matched_lines // trial.tested_lines
        tested = counted(trial.tested_lines, "line")
        output.line(f"The format matches {trial.matched_lines:,} of {tested} ({percent}%).")
    else:
        output.line("No lines were found to test. `millstream parser test --file` tries a file.")
    for warning in trial.warnings:
        output.warn(wrapped_for(output.stderr, visible(f"warning: {warning}")))


def failure_of(trial: "ParserTrial", condition: str) -> str:
    """Return the reason why a trial has no matching line."""
    from millstream_server.parser_service.trial.task import SEARCH_STOPPED

    if not trial.tested_lines:
        if any(warning.startswith(SEARCH_STOPPED) for warning in trial.warnings):
            return "the search for lines timed out; narrow it with --topics, --since or --until"
        if condition:
            return f"no line meets the condition {condition}"
    return "the parser matches no line"


def _print_fields(output: Output, sample: "ParserSample") -> None:
    values = {name: _first_line(value) for name, value in sample.fields.items()}
    if sample.time_ms is not None:
        values["time"] += f"  ({describe_time(sample.time_ms)})"
    if sample.level and values.setdefault("level", sample.level) != sample.level:
        values["level"] += f"  ({sample.level})"
    output.line(_first_line(sample.text))
    width = max(map(len, values), default=0)
    for name, value in values.items():
        output.line(f"  {name:{width}}  {value}")
    output.line("")


def _first_line(text: str) -> str:
    first, _, rest = text.partition("\n")
    return visible(f"{first} …" if rest else first)


def _facts(info: "ParserInfo") -> dict[str, str]:
    parser = info.parser
    return {
        "name": info.name,
        "topics": ", ".join(parser.topics),
        "where": parser.where,
        "syntax": "".join(parser.formats),
        "format": "".join(parser.formats.values()),
        "fields": ", ".join(info.fields),
        "time layout": parser.time_layout,
        "time zone": parser.time_zone,
        "levels": ",".join(f"{name}={level}" for name, level in parser.levels.items()),
        "updated": f"{describe_time(info.updated_ms)} by {info.updated_by}",
    }
