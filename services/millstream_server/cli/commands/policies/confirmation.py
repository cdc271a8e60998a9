"""``millstream policy confirm``."""

import time
from typing import Annotated

import typer

from millstream_server.cli.commands.policies import approval, reports
from millstream_server.cli.commands.policies.time_limits import CHANGE_S, TEST_S, limit_s
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_policy


def confirm(
    invocation: Invocation,
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="NAME",
            help="The name of a policy. By default, all unconfirmed policies that you may change.",
            autocompletion=complete_policy,
        ),
    ] = None,
) -> None:
    """Confirm a policy from an older version whose meaning has changed.

    Until then, a drop or a sample keeps every line, and a mask ignores the part of its condition
    whose meaning has changed. The command shows the stored lines that the policy would affect, and
    then asks. `--dry-run` only shows them.
    """
    output = invocation.output
    with invocation.admin() as admin:
        infos = [admin.describe_policy(name)] if name else admin.list_policies()
        infos = [info for info in infos if info.unconfirmed and (name or info.editable)]
        policies = [info.policy for info in infos]
        revisions = {info.name: info.revision for info in infos}
        names = [policy.name for policy in policies]
        if policies:
            changes = admin.apply_policies(policies, confirm=True, validate_only=True)
            for policy in policies:
                output.note(f"previewing policy {policy.name}")
                deadline_s = time.monotonic() + limit_s(invocation, TEST_S)
                trial = approval.preview(invocation, admin, policy, "confirmed", deadline_s).trial
                if trial is None or not trial.is_complete:
                    raise CommandError("nothing was confirmed, because the effect is not known")
            approval.confirm(invocation, names)
            if not invocation.dry_run:
                timeout_s = limit_s(invocation, CHANGE_S)
                changes = admin.apply_policies(
                    policies, confirm=True, revisions=revisions, timeout=timeout_s
                )
            reports.note_changes(invocation, changes)
        else:
            output.note("There is nothing to confirm.")
    output.show({"confirmed": names})
