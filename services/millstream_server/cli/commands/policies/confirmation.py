"""``millstream policy confirm``."""

import time
from typing import TYPE_CHECKING, Annotated

import typer

from millstream.shared.wording import plural
from millstream_server.cli.commands.policies import approval, reports
from millstream_server.cli.commands.policies.time_limits import CHANGE_S, TEST_S, limit_s
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_policy

if TYPE_CHECKING:
    from millstream import Admin, PolicyInfo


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

    Until then, a drop or a sample keeps every line. A mask skips compacted topics, and ignores the
    part of its condition whose meaning has changed. The command shows the stored lines that the
    policy would affect, and then asks. `--dry-run` only shows them.
    """
    output = invocation.output
    with invocation.admin() as admin:
        infos = [admin.describe_policy(name)] if name else admin.list_policies()
        masks = [info.name for info in infos if info.policy.masks]
        infos = _confirmable(admin, [info for info in infos if name or info.editable])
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
            if not invocation.dry_run:
                noun = plural(len(names), "policy", "policies")
                invocation.confirm(
                    f"Dropped lines and masked values are lost. Confirm the {noun} "
                    f"{', '.join(names)}?"
                )
                timeout_s = limit_s(invocation, CHANGE_S)
                changes = admin.apply_policies(
                    policies, confirm=True, revisions=revisions, timeout=timeout_s
                )
            reports.note_changes(invocation, changes)
        else:
            output.note("There is nothing to confirm.")
        if masks and not invocation.dry_run:
            reports.warn_about_stored_risks(output, admin, masks)
    output.show({"confirmed": names})


def _confirmable(admin: "Admin", infos: list["PolicyInfo"]) -> list["PolicyInfo"]:
    """Return the policies that a confirmation would change. They include an older mask that selects
    no compacted topic yet, so that it will not skip a later one."""
    infos = [info for info in infos if info.unconfirmed or info.policy.masks]
    if not infos:
        return []
    policies = [info.policy for info in infos]
    actions = admin.apply_policies(policies, confirm=True, validate_only=True).actions
    return [info for info in infos if actions[info.name] != "unchanged"]
