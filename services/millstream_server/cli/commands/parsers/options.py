"""The options that define a parser."""

from typing import Annotated, Any

import typer

from millstream_server.cli.commands.alerts.options import split
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.names import complete_parser, complete_topic
from millstream_server.cli.invocation.properties import parse_assignments

NO_FORMAT = "describe the lines with one of --pattern, --regex, --nginx, --python and --logback"

Name = Annotated[
    str,
    typer.Argument(metavar="NAME", help="The name of the parser.", autocompletion=complete_parser),
]
Where = Annotated[
    str | None,
    typer.Option(
        "--where", metavar="CONDITION", help="Parse only these lines, such as `service=billing`."
    ),
]
Topics = Annotated[
    list[str] | None,
    typer.Option(
        "--topics",
        metavar="TOPICS",
        help="Topics or patterns, separated by commas. The default is `@logs`.",
        autocompletion=complete_topic,
    ),
]
Pattern = Annotated[
    str | None,
    typer.Option(
        "--pattern",
        metavar="PATTERN",
        help="Text with fields, such as `'<time> <level> <message>'`.",
    ),
]
Regex = Annotated[
    str | None,
    typer.Option("--regex", metavar="REGEX", help="An RE2 expression with named groups."),
]
Nginx = Annotated[
    str | None, typer.Option("--nginx", metavar="FORMAT", help="A `log_format` of nginx.")
]
Python = Annotated[
    str | None, typer.Option("--python", metavar="FORMAT", help="A format of Python's `logging`.")
]
Logback = Annotated[
    str | None, typer.Option("--logback", metavar="PATTERN", help="A pattern of Logback or Log4j.")
]
TimeLayout = Annotated[
    str | None,
    typer.Option(
        "--time-layout",
        metavar="LAYOUT",
        help="The `strftime` layout of the field `time`, such as `'%d.%m.%Y %H:%M:%S'`.",
    ),
]
TimeZone = Annotated[
    str | None,
    typer.Option(
        "--timezone",
        metavar="ZONE",
        help="The zone of times that state none, such as `Europe/Paris`.",
    ),
]
Levels = Annotated[
    list[str] | None,
    typer.Option(
        "--level",
        metavar="NAME=LEVEL",
        help="Map the program's level names, such as `E=error,W=warn`.",
    ),
]


def format_of(
    pattern: Pattern, regex: Regex, nginx: Nginx, python: Python, logback: Logback
) -> dict[str, Any]:
    """Return the attributes of ``Parser`` that replace its format, or none if no option sets a
    format. Raises UsageError."""
    formats = {
        "pattern": pattern,
        "regex": regex,
        "nginx": nginx,
        "python": python,
        "logback": logback,
    }
    given = [syntax for syntax, text in formats.items() if text is not None]
    if not given:
        return {}
    if len(given) > 1:
        raise UsageError(f"--{given[0]} and --{given[1]} cannot be combined")
    if not formats[given[0]]:
        raise UsageError(f"--{given[0]} is empty: put the format between single quotes")
    return {syntax: text or "" for syntax, text in formats.items()}


def settings_of(
    where: Where, topics: Topics, time_layout: TimeLayout, time_zone: TimeZone, levels: Levels
) -> dict[str, Any]:
    """Return the other attributes of ``Parser`` that the options set. Raises UsageError."""
    settings = {
        "where": where,
        "topics": split(topics) if topics else None,
        "time_layout": time_layout,
        "time_zone": time_zone,
        "levels": parse_assignments(split(levels), "--level") if levels else None,
    }
    return {name: value for name, value in settings.items() if value is not None}
