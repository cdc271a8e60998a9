"""``millstream schema check`` and ``register``."""

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import typer

from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.schemas import options
from millstream_server.cli.commands.schemas.permissions import check_allowed
from millstream_server.cli.commands.schemas.schema_file import read_schema
from millstream_server.cli.commands.schemas.subjects import (
    existing_subject,
    first_known,
    is_version,
    subject_name,
    suggest_subject,
    version_in,
)
from millstream_server.cli.invocation.failures import EXIT_FAILED, Finished, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wrapping import wrapped_for

if TYPE_CHECKING:
    from millstream import Admin, Schema, SchemaCheck, SchemaReference


class _Candidate(NamedTuple):
    """A schema, and the subject that it is meant for."""

    subject: str
    # None if there is nothing to check.
    schema: "Schema | None"
    # The name that the user gave the schema.
    source: str
    # For a typed topic: its imported files that have changed, and the problems found so far.
    changed_imports: Sequence[str] = ()
    own_problems: Sequence[str] = ()


def check(
    invocation: Invocation,
    target: options.Target,
    file: options.File = None,
    key: options.Key = False,
    exact: options.Exact = False,
    schema_type: options.Type = "",
    references: options.References = None,
    normalize: options.Normalize = False,
    version: Annotated[
        str, typer.Option("--version", metavar="N", help="Compare only with this version.")
    ] = "",
    level: Annotated[
        str | None,
        typer.Option(
            "--level",
            metavar="LEVEL",
            help="Apply this compatibility level instead of the subject's, such as `full`.",
        ),
    ] = None,
) -> None:
    """Test whether a schema is compatible with its subject.

    The command changes nothing, and needs only the permission READ on the topic. It prints each
    problem, and exits with 0 if the schema is compatible, 1 if it is not, and 2 after any error.
    For example:

        millstream schema check orders order.avsc
        millstream schema check myapp.events:orders
    """
    level = options.level_of(level)
    with invocation.admin() as admin:
        candidate = _candidate(admin, target, file, key, exact, schema_type, references or ())
        subject = candidate.subject
        number = version_in(existing_subject(admin, subject), version).version if version else None
        result = _check(admin, candidate, normalize=normalize, version=number, compatibility=level)
        _report(invocation, admin, candidate, result)


def register(
    invocation: Invocation,
    target: options.Target,
    file: options.File = None,
    key: options.Key = False,
    exact: options.Exact = False,
    schema_type: options.Type = "",
    references: options.References = None,
    normalize: options.Normalize = False,
) -> None:
    """Add a schema to a subject, unless the subject has it already.

    It needs the permission WRITE on the topic. For example:

        millstream schema register orders order.avsc
        millstream schema register money.proto money.proto --exact
        millstream schema register bills bill.proto -r money.proto=money.proto
        millstream schema register myapp.events:orders
    """
    output = invocation.output
    with invocation.admin() as admin:
        candidate = _candidate(
            admin,
            target,
            file,
            key,
            exact,
            schema_type,
            references or (),
            registers=not invocation.dry_run,
        )
        subject = candidate.subject
        if invocation.dry_run or candidate.schema is None:
            check_allowed(admin, "WRITE", [subject])
            result = _check(admin, candidate, normalize=normalize)
            _report(invocation, admin, candidate, result)
            if not result.registered_version:
                output.note(f"would register {candidate.source} in {subject}")
            return
        registration = admin.register_schema(subject, candidate.schema, normalize=normalize)
    version = registration.version
    place = f"version {version.version} of {subject} (id {version.id})"
    output.note(f"registered {place}" if registration.created else f"it is already {place}")
    output.show({**document(version), "created": registration.created})


def _candidate(
    admin: "Admin",
    target: str,
    file: str | None,
    key: bool,
    exact: bool,
    given_type: str,
    references: Sequence[str],
    *,
    registers: bool = False,
) -> _Candidate:
    from millstream import Schema

    if file is None:
        from millstream_server.cli.commands.schemas.typed_topic import TopicSchema, load_topic

        if ":" not in target:
            raise UsageError(
                "name a subject and a schema's file, or a typed topic such as myapp.events:orders"
            )
        if key or exact or given_type or references:
            raise UsageError("--key, --exact, --type and --reference need a schema's file")
        typed = TopicSchema(admin, load_topic(target), registers_imports=registers)
        schema = typed.choose()
        return _Candidate(typed.subject, schema, target, typed.changed_imports, typed.own_problems)
    text, schema_type = read_schema(file, given_type)
    schema = Schema(text, schema_type, [_reference(admin, each) for each in references])
    subject = subject_name(admin, target, key=key, exact=exact)
    return _Candidate(subject, schema, "the schema" if file == "-" else file)


def _reference(admin: "Admin", text: str) -> "SchemaReference":
    from millstream import SchemaReference

    name, _, place = text.rpartition("=")
    if not (name and place):
        raise UsageError(f"--reference {text} must be NAME=SUBJECT or NAME=SUBJECT:VERSION")
    subject, _, version = place.rpartition(":")
    if not (subject and is_version(version)):
        subject, version = place, "latest"
    # A user may refer to a version whose subject they cannot list.
    subject = first_known(admin, (subject, f"{subject}-value")) or subject
    return SchemaReference(name, subject, None if version == "latest" else int(version))


def _check(admin: "Admin", candidate: _Candidate, **choices: Any) -> "SchemaCheck":
    from millstream import SchemaCheck

    if candidate.schema is None:
        level = admin.describe_schema_settings(candidate.subject).effective.compatibility
        return SchemaCheck((), level or "", None)
    result = admin.check_schema(candidate.subject, candidate.schema, **choices)
    if not (candidate.changed_imports or candidate.own_problems):
        return result
    problems = (*candidate.own_problems, *result.problems)
    return replace(result, problems=problems, registered_version=None)


def _report(
    invocation: Invocation, admin: "Admin", candidate: _Candidate, result: "SchemaCheck"
) -> None:
    """Print the result of a check. Raises Finished if the schema is incompatible."""
    output = invocation.output
    subject, source = candidate.subject, candidate.source
    is_new = not any(each.name == subject for each in admin.list_subjects(prefix=subject))
    if is_new:  # A mistyped name would otherwise pass every check unnoticed.
        advice = suggest_subject(admin, subject.removesuffix("-value"))
        output.warn(f"warning: {subject} has no versions to compare with{advice}")
    if result.problems:
        verdict = f"is not compatible with {subject} ({result.compatibility}):"
    elif result.registered_version:
        verdict = f"is version {result.registered_version} of {subject}"
    else:
        verdict = "is valid" if is_new else f"is compatible with {subject} ({result.compatibility})"
    if output.prints_tables:
        for line in (f"{source} {verdict}", *(f"- {problem}" for problem in result.problems)):
            output.line(wrapped_for(output.stdout, line))
    output.show({"subject": subject, "compatible": not result.problems, **document(result)})
    if result.problems:
        raise Finished(EXIT_FAILED)
