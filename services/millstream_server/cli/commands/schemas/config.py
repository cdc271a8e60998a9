"""``millstream schema config``: shows and changes the settings of a subject or of the registry."""

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.commands.schemas import options
from millstream_server.cli.commands.schemas.permissions import check_allowed, may_look_up
from millstream_server.cli.commands.schemas.subjects import subject_name, suggest_subject
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_subject
from millstream_server.cli.invocation.output import Column, Output, Table

if TYPE_CHECKING:
    from millstream import Admin

_COLUMNS = (Column("setting", "setting"), Column("value", "value"), Column("source", "source"))
_LABELS = {"compatibility": "level", "mode": "mode", "normalize": "normalize"}


def config(
    invocation: Invocation,
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="SUBJECT",
            help=f"{options.SUBJECT_HELP} Omit it for the defaults of all subjects.",
            autocompletion=complete_subject,
        ),
    ] = None,
    level: Annotated[
        str | None,
        typer.Option(
            "--level",
            metavar="LEVEL",
            help="`backward`, `forward`, `full` or `none`. With `-transitive`, as in "
            "`full-transitive`, a schema is compared with all versions instead of the latest.",
        ),
    ] = None,
    mode: Annotated[
        str | None,
        typer.Option(
            "--mode",
            metavar="MODE",
            help="`readwrite`, `readonly`, or `import` for tools that register with given ids.",
        ),
    ] = None,
    normalize: Annotated[
        bool | None,
        typer.Option(
            "--normalize/--no-normalize",
            help="Whether to ignore the order of properties, options and imports.",
        ),
    ] = None,
    reset: Annotated[
        bool, typer.Option("--reset", help="Restore the defaults of all three settings.")
    ] = False,
    force: Annotated[
        bool, typer.Option("--force", help="Allow `--mode import` although there are versions.")
    ] = False,
    key: options.Key = False,
    exact: options.Exact = False,
) -> None:
    """Show or change the compatibility level and the mode.

    A subject's settings need the permission ALTER on its topic, and the defaults need ALTER on the
    cluster. For example:

        millstream schema config orders --level full-transitive
        millstream schema config --mode readonly
    """
    wanted = {
        "compatibility": options.level_of(level),
        "mode": options.mode_of(mode),
        "normalize": normalize,
    }
    changes: dict[str, Any] = {each: value for each, value in wanted.items() if value is not None}
    if reset and changes:
        raise UsageError("--reset cannot be combined with --level, --mode or --normalize")
    if name is None and (key or exact):
        raise UsageError("--key and --exact need a subject")
    output = invocation.output
    with invocation.admin() as admin:
        subject = "" if name is None else subject_name(admin, name, key=key, exact=exact)
        if not (changes or reset):
            info = admin.describe_schema_settings(subject)
            _note_if_empty(output, admin, name, subject)
            _show(output, subject, asdict(info.own), asdict(info.effective))
            return
        # All lookups come first, so that the command cannot fail after its change.
        before = admin.describe_schema_settings(subject) if may_look_up(admin, subject) else None
        if before:
            _note_if_empty(output, admin, name, subject)
        owner = subject or "the registry"
        values = ", ".join(f"{_LABELS[each]}={value}" for each, value in changes.items())
        action = f"reset the settings of {owner}" if reset else f"set {values} for {owner}"
        if invocation.dry_run:
            check_allowed(admin, "ALTER", [subject])
            output.note(f"would {action}")
            if before:
                _show(output, subject, asdict(before.own), asdict(before.effective))
            return
        effective = admin.alter_schema_settings(
            subject, **changes, reset_compatibility=reset, reset_mode=reset, force=force
        )
    output.note(action)
    if before:
        own = dict.fromkeys(_LABELS) if reset else asdict(before.own) | changes
        _show(output, subject, own, asdict(effective))
    else:
        output.show({"subject": subject, "effective": asdict(effective)})


def _note_if_empty(output: Output, admin: "Admin", name: str | None, subject: str) -> None:
    if name and not any(each.name == subject for each in admin.list_subjects(prefix=subject)):
        output.note(f"{subject} has no versions yet{suggest_subject(admin, name)}")


def _show(output: Output, subject: str, own: dict[str, Any], effective: dict[str, Any]) -> None:
    source, inherited = ("subject", "registry") if subject else ("registry", "default")
    rows = [
        {
            "setting": label,
            "value": effective[name] or False,
            "source": inherited if own[name] is None else source,
        }
        for name, label in _LABELS.items()
    ]
    result = {"subject": subject, "own": own, "effective": effective}
    output.show(result, Table(_COLUMNS, rows))
