"""``millstream alert adopt``: gives rules, saved searches and dashboards a new owner.

Everything that was stored before security was turned on belongs to the anonymous user. Such a rule
fails once ACLs are enforced, because it searches with its owner's permissions.
"""

from typing import TYPE_CHECKING, Annotated

import typer

from millstream_metadata.security.principals import ANONYMOUS
from millstream_server.cli.commands.alerts import reports
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_alert
from millstream_server.cli.invocation.output import Output
from millstream_server.cluster.health_rules import describe_ownerless_rules

if TYPE_CHECKING:
    from millstream import Admin, AlertChange, AlertInfo


def adopt(
    invocation: Invocation,
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="NAME", help="The rules.", autocompletion=complete_alert),
    ] = None,
    everything: Annotated[
        bool,
        typer.Option(
            "--all", help="Adopt all rules, saved searches and dashboards without an owner."
        ),
    ] = False,
) -> None:
    """Become the owner of rules, as an administrator.

    Use `--all` after you have turned on security or deleted a user. The rules then search with your
    permissions, so their destinations may receive lines from more topics.
    A rule keeps its firing alerts and its history if you may read all of its topics.
    """
    if bool(names) == everything:
        raise UsageError("name the rules, or pass --all for all rules without an owner")
    with invocation.admin() as admin:
        if not everything:
            rules = [admin.describe_alert(name) for name in dict.fromkeys(names or ())]
            changes = _adopt_rules(invocation, admin, rules)
        elif admin.describe_caller().principal == ANONYMOUS:
            raise CommandError("an anonymous client cannot be an owner: log in as an administrator")
        else:
            changes = _adopt_rules(invocation, admin, _ownerless_rules(admin))
            changes += _adopt_searches(invocation, admin)
            changes += _adopt_dashboards(invocation, admin)
    if not changes:
        invocation.output.note("all rules, searches and dashboards that you may see have an owner")
    reports.show_changes(invocation, changes)


def note_ownerless(output: Output, admin: "Admin") -> None:
    """Print a warning if rules have no owner. Call it after security was turned on."""
    from millstream import MillstreamError

    try:
        count = len(_ownerless_rules(admin))
    except MillstreamError as error:
        output.note(f"warning: cannot check whether all alert rules have an owner: {error}")
        return
    if count:
        output.note(f"warning: {describe_ownerless_rules(count)}")


def _ownerless_rules(admin: "Admin") -> list["AlertInfo"]:
    return [alert for alert in admin.list_alerts() if alert.owner == ANONYMOUS]


def _adopt_rules(
    invocation: Invocation, admin: "Admin", rules: list["AlertInfo"]
) -> list["AlertChange"]:
    if not rules:
        return []
    return admin.apply_alerts(
        [info.rule for info in rules],
        rule_revisions={info.name: info.revision for info in rules},
        take_ownership=True,
        validate_only=invocation.dry_run,
    )


def _adopt_searches(invocation: Invocation, admin: "Admin") -> list["AlertChange"]:
    """Save each search without an owner again, which makes the caller its owner."""
    from millstream import AlertChange

    searches = [search for search in admin.list_saved_searches() if search.owner == ANONYMOUS]
    if not invocation.dry_run:
        for search in searches:
            admin.save_search(search, replace=True, revision=search.revision)
    return [AlertChange("search", search.name, "updated", ()) for search in searches]


def _adopt_dashboards(invocation: Invocation, admin: "Admin") -> list["AlertChange"]:
    """Apply each dashboard without an owner again, which makes the caller its owner."""
    from millstream import AlertChange

    ownerless = [one for one in admin.list_dashboards() if one.owner == ANONYMOUS]
    changes = []
    for dashboard in ownerless:
        if dashboard.hidden_panels:  # Applying the visible panels would delete the others.
            problem = "it still has no owner, because you may not see all of its panels"
            changes.append(AlertChange("dashboard", dashboard.name, "unchanged", (problem,)))
        else:
            admin.apply_dashboards(
                [dashboard],
                revisions={dashboard.name: dashboard.revision},
                validate_only=invocation.dry_run,
            )
            changes.append(AlertChange("dashboard", dashboard.name, "updated", ()))
    return changes
