"""The commands that list, export, apply and delete dashboards."""

import sys
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin.display_names import user_labels
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_dashboard
from millstream_server.cli.invocation.output import Column, Table
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

if TYPE_CHECKING:
    from millstream import Dashboard, DashboardChange

_COLUMNS = (
    Column("name", "name"),
    Column("panels", "panels", right=True),
    Column("owner", "owner"),
    Column("updated", "updated"),
)


def list_dashboards(invocation: Invocation) -> None:
    """List the dashboards that you may see. The console shows them."""
    with invocation.admin() as admin:
        dashboards = admin.list_dashboards()
        label = user_labels(invocation.output, admin)
    rows = [
        {
            "name": dashboard.name,
            "panels": len(dashboard.panels),
            "owner": "built in" if dashboard.built_in else label(dashboard.owner),
            "updated": "" if dashboard.built_in else describe_time(dashboard.updated_ms),
        }
        for dashboard in dashboards
    ]
    invocation.output.show(document(dashboards), Table(_COLUMNS, rows))


def export(
    invocation: Invocation,
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="NAME", help="Export only these dashboards.", autocompletion=complete_dashboard
        ),
    ] = None,
) -> None:
    """Print dashboards as a file for `millstream dashboard apply`.

    The built-in dashboard is printed only if you name it: `millstream dashboard export Overview`.
    """
    import msgspec

    from millstream_server.cli.commands.dashboards.dashboard_file import DeclaredDashboard

    with invocation.admin() as admin:
        if names:
            dashboards = list(map(admin.describe_dashboard, dict.fromkeys(names)))
        else:
            dashboards = [each for each in admin.list_dashboards() if not each.built_in]
    output = invocation.output
    for dashboard in dashboards:
        if dashboard.hidden_panels:
            hidden = counted(dashboard.hidden_panels, "panel")
            output.warn(f"warning: {dashboard.name} lacks {hidden} that you may not see")
    if output.prints_tables:
        output = replace(output, form="yaml")
    output.show({"dashboards": msgspec.to_builtins(list(map(DeclaredDashboard.of, dashboards)))})


def apply(
    invocation: Invocation,
    path: Annotated[
        str, typer.Argument(metavar="FILE", help="A YAML or JSON file, or `-` for stdin.")
    ],
) -> None:
    """Create and replace the dashboards of a file.

    You can run the command repeatedly. If any entry is invalid, it changes nothing. For example:

        dashboards:
        - name: Shop
          since: 6h
          filter: service=shop
          panels:
          - title: Slow routes
            kind: graph
            topics: logs.*
            query: status=2xx
            stats: p95(duration_ms)
            by: "@route"
            top: 5

    A panel's `kind` is `graph`, `table`, `number`, `lines`, `patterns`, `routes` or `alerts`. Lines
    can have `columns`. Patterns can have `problems: true`, `onlyNew: true`, and `newSince` with an
    age such as `15m`. A panel of alerts has no topics.
    """
    from millstream_server.cli.commands.dashboards.dashboard_file import DashboardFile
    from millstream_server.cli.invocation.yaml_file import parse_yaml

    content = sys.stdin.buffer.read() if path == "-" else Path(path).read_bytes()
    declared = parse_yaml(content, "stdin" if path == "-" else path, DashboardFile)
    dashboards = [dashboard.resolved() for dashboard in declared.dashboards]
    with invocation.admin() as admin:
        changes = admin.apply_dashboards(dashboards, validate_only=invocation.dry_run)
        applied = {change.name for change in changes if change.action != "unchanged"}
        stored = [each for each in admin.list_dashboards() if each.name in applied]
    if not changes:
        invocation.output.note("the file declares no dashboard")
    note_changes(invocation, changes)
    _note_limited_sharing(invocation, stored)
    invocation.output.show(document(changes))


def _note_limited_sharing(invocation: Invocation, dashboards: Iterable["Dashboard"]) -> None:
    from millstream_metadata.security.principals import ANONYMOUS

    for dashboard in dashboards:
        has_logs = any(LOG_TOPICS in panel.topics for panel in dashboard.panels)
        if has_logs and dashboard.owner != ANONYMOUS:
            invocation.output.note(
                f"in {dashboard.name}, a panel over {LOG_TOPICS} is hidden from users who may read "
                f"fewer log topics than {dashboard.owner}; to share it with a team, name the "
                "team's topics, or use '*'"
            )


def delete(
    invocation: Invocation,
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME", help="The dashboard's name.", autocompletion=complete_dashboard
        ),
    ],
) -> None:
    """Delete a dashboard."""
    with invocation.admin() as admin:
        stored = admin.describe_dashboard(name)
        if stored.built_in:
            raise UsageError(f"the dashboard {name} is built in, and cannot be deleted")
        if invocation.dry_run:
            invocation.output.note(f"would delete dashboard {name}")
            return
        invocation.confirm(f"Delete the dashboard {name}?")
        admin.delete_dashboard(name, revision=stored.revision)
    invocation.output.note(f"dashboard {name} deleted")
    invocation.output.show({"name": name})


def note_changes(invocation: Invocation, changes: Iterable["DashboardChange"]) -> None:
    """Print the outcome for each dashboard on stderr. A colleague may have added a panel since the
    file was exported, so the removed panels are named."""
    for change in changes:
        if invocation.dry_run and change.action != "unchanged":
            outcome = f"would {change.action.removesuffix('d')} dashboard {change.name}"
        else:
            outcome = f"dashboard {change.name} {change.action}"
        removed = "".join(f", removing the panel {title!r}" for title in change.removed_panels)
        invocation.output.note(outcome + removed)
