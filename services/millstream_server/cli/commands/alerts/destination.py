"""``millstream alert destination``: list, create, test, delete."""

from typing import Annotated

import typer

from millstream_server.cli.commands.alerts import reports
from millstream_server.cli.commands.alerts.destination_options import (
    ANY_URL_OPTION,
    DestinationOptions,
    with_destination_options,
)
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_destination
from millstream_server.cli.invocation.output import Column, Table

_Name = Annotated[
    str,
    typer.Argument(
        metavar="NAME", help="The name of the destination.", autocompletion=complete_destination
    ),
]
_COLUMNS = (
    *(Column(key, key) for key in ("name", "kind", "rules")),
    *(Column(key, key, wide=True) for key in ("recipients", "sender")),
)


def list_destinations(invocation: Invocation) -> None:
    """List the destinations, without their URLs and headers."""
    with invocation.admin() as admin:
        rules = [alert.rule for alert in admin.list_alerts()]
        rows = [
            {
                "name": destination.name,
                "kind": destination.kind,
                "recipients": list(destination.recipients),
                "sender": destination.sender,
                "body": destination.body_template,
                "contentType": destination.content_type,
                "rules": [rule.name for rule in rules if destination.name in rule.destinations],
            }
            for destination in admin.list_alert_destinations()
        ]
    empty = "No destinations. `millstream alert destination create` creates one."
    # A table wraps its cells at spaces.
    spaced = [row | {"rules": ", ".join(row["rules"])} for row in rows]
    invocation.output.show(rows, Table(_COLUMNS, spaced, empty=empty))


@with_destination_options
def create(
    invocation: Invocation,
    name: _Name,
    *,
    given: DestinationOptions,
    replaces: Annotated[
        bool, typer.Option("--replace", help="Replace the destination if it exists.")
    ] = False,
) -> None:
    """Create a destination, as an administrator.

    The rules of all users can notify it. Its URL may contain `USER:PASSWORD@`, and cannot be shown
    again. For example:

        millstream alert destination create oncall --slack @slack.url
        millstream alert destination create pager --pagerduty @pagerduty.key
        millstream alert destination create own --template URL --body @body.json
    """
    destinations = given.destinations(name)
    if len(destinations) != 1:
        raise UsageError(f"pass exactly one URL, with {ANY_URL_OPTION}")
    with invocation.admin() as admin:
        changes = admin.apply_alerts(
            destinations=destinations, create_only=not replaces, validate_only=invocation.dry_run
        )
    reports.show_changes(invocation, changes)


def send_test(invocation: Invocation, name: _Name) -> None:
    """Send a test notification, as an administrator."""
    if invocation.dry_run:
        invocation.output.note(f"would send a test notification to {name}")
        return
    with invocation.admin() as admin:
        if problem := admin.test_alert_destination(name):
            raise CommandError(f"the test notification to {name} failed: {problem}")
    invocation.output.note(f"destination {name} accepted the test notification")
    invocation.output.show({"name": name})


def delete(invocation: Invocation, name: _Name) -> None:
    """Delete a destination that no rule uses, as an administrator."""
    if invocation.dry_run:
        invocation.output.note(f"would delete destination {name}")
        return
    with invocation.admin() as admin:
        revisions = {one.name: one.revision for one in admin.list_alert_destinations()}
        invocation.confirm(f"Delete the destination {name}?")
        admin.delete_alert_destination(name, revision=revisions.get(name, 0))
    invocation.output.note(f"destination {name} deleted")
    invocation.output.show({"name": name})
