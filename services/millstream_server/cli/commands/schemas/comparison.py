"""``millstream schema diff``."""

from dataclasses import replace
from difflib import SequenceMatcher
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from millstream_server.cli.admin.schema_sources import load_source
from millstream_server.cli.commands.logs.rendering import terminal_text
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.cli.commands.schemas import options
from millstream_server.cli.commands.schemas.layout import readable
from millstream_server.cli.commands.schemas.schema_file import read_schema
from millstream_server.cli.commands.schemas.subjects import (
    existing_subject,
    is_typed_topic,
    is_version,
    live_versions,
    version_in,
)
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_subject
from millstream_server.cli.invocation.output import Output
from millstream_server.runtime.text.control_characters import visible_lines
from millstream_server.schemas.formats.model import InvalidSchemaError, SchemaSource

if TYPE_CHECKING:
    from millstream import Admin, Schema, SchemaVersion

_CONTEXT_LINES = 3
_STYLES = {"-": terminal_text.RED, "+": terminal_text.GREEN, "@": terminal_text.CYAN}


class _Side(NamedTuple):
    label: str
    schema: "Schema"


def diff(
    invocation: Invocation,
    name: Annotated[
        str,
        typer.Argument(
            metavar="SUBJECT", help=options.SOURCE_HELP, autocompletion=complete_subject
        ),
    ],
    sides: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="VERSION|FILE",
            help="Two versions, or a version and then a file. A single version is compared with "
            "its predecessor, and a single file with the latest version.",
        ),
    ] = None,
    key: options.Key = False,
    schema_type: options.Type = "",
) -> None:
    """Compare two versions of a schema, or a version and a file or a class.

    By default, the command shows the latest change. It ignores formatting. For example:

        millstream schema diff orders
        millstream schema diff orders 1 3
        millstream schema diff orders order.avsc
        millstream schema diff myapp.events:orders
    """
    from millstream import Schema

    *first, last = sides or ["latest"]
    if len(first) > 1 or not all(map(is_version, first)):
        raise UsageError("name at most two versions, or a version and then a file")
    output = invocation.output
    with invocation.admin() as admin:
        if is_typed_topic(admin, name):
            if first or key or schema_type or not is_version(last):
                raise UsageError("a typed topic takes only the version to compare it with")
            old, new = _typed_sides(output, admin, name, last)
        elif is_version(last):
            subject = existing_subject(admin, name, key=key)
            version = version_in(subject, last)
            earlier = [each for each in live_versions(subject) if each.version < version.version]
            if not (first or earlier):
                raise CommandError(f"{subject.name} has no version before {version.version}")
            old = _stored(admin, version_in(subject, first[0]) if first else earlier[-1])
            new = _stored(admin, version)
        else:
            subject = existing_subject(admin, name, key=key)
            version = version_in(subject, first[0] if first else "latest")
            old = _stored(admin, version)
            label = "stdin" if last == "-" else last
            file = _Side(label, Schema(*read_schema(last, schema_type)))
            new = _as_stored(output, file, old.schema, load_source(admin, version.id))
    lines = _differences(_lines(old), _lines(new))
    if not lines:
        output.note(f"{old.label} and {new.label} are equal")
    elif output.prints_tables:
        Screen(output).write_rows(
            [terminal_text.Fragment(visible_lines(line), _STYLES.get(line[0], terminal_text.PLAIN))]
            for line in (f"--- {old.label}", f"+++ {new.label}", *lines)
        )
    output.show({"from": old.label, "to": new.label, "equal": not lines, "lines": lines})


def _stored(admin: "Admin", version: "SchemaVersion") -> _Side:
    info = admin.describe_schema_version(version.subject, version.version, include_deleted=True)
    return _Side(f"{version.subject} version {version.version}", info.schema)


def _typed_sides(output: Output, admin: "Admin", target: str, number: str) -> tuple[_Side, _Side]:
    from millstream_server.cli.commands.schemas.typed_topic import TopicSchema, load_topic

    typed = TopicSchema(admin, load_topic(target), registers_imports=False)
    version = version_in(existing_subject(admin, typed.subject), number)
    old, new = _stored(admin, version), _Side(target, typed.as_text())
    for name in typed.changed_imports:
        output.warn(f"warning: the imported file {name} has changed, which is not shown")
    return old, _as_stored(output, new, old.schema, load_source(admin, version.id))


def _as_stored(output: Output, side: _Side, stored: "Schema", source: SchemaSource) -> _Side:
    """Return a file or a class as the registry would store it. Neither states references or
    metadata, so it gets those of the stored schema."""
    from millstream.shared.schema_choices import TYPES
    from millstream_server.schemas.languages import language_of

    label, text, schema_type = side.label, side.schema.text, side.schema.type
    try:
        language = language_of(TYPES.number_of(schema_type))
        text = language.parse(SchemaSource(text, source.dependencies)).text
    except ImportError:
        output.note("to ignore all differences in notation, install 'millstream[server]'")
    except InvalidSchemaError as error:  # The file may need a new reference.
        output.warn(f"warning: {label} is compared as it is written: {error}")
    return _Side(label, replace(stored, text=text, type=schema_type))


def _lines(side: _Side) -> list[str]:
    schema = side.schema
    try:
        lines = readable(schema.text, schema.type, sort_keywords=True)
    except (ValueError, RecursionError) as error:
        raise CommandError(f"{side.label} is not valid JSON: {error}") from None
    lines += (
        f"reference {each.name}: {each.subject} version {each.version}"
        for each in schema.references
    )
    extras = {"metadata": schema.metadata_json, "rules": schema.rule_set_json}
    return lines + [f"{label}: {text}" for label, text in extras.items() if text]


def _differences(old: list[str], new: list[str]) -> list[str]:
    """Return the hunks of a unified diff. A field that only gains a comma counts as unchanged."""
    before, after = ([line.removesuffix(",") for line in side] for side in (old, new))
    matcher = SequenceMatcher(None, before, after, autojunk=False)
    lines = []
    for hunk in matcher.get_grouped_opcodes(_CONTEXT_LINES):
        lines.append(f"@@ line {hunk[0][3] + 1} @@")
        for action, old_start, old_end, new_start, new_end in hunk:
            if action != "equal":
                lines += (f"-{line}" for line in old[old_start:old_end])
            sign = " " if action == "equal" else "+"
            lines += (f"{sign}{line}" for line in new[new_start:new_end])
    return lines
