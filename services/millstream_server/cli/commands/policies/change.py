"""The commands that create, alter and delete a policy."""

import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.commands.logs import arguments
from millstream_server.cli.commands.policies import approval, options, reports
from millstream_server.cli.commands.policies.stored_values import report_stored_values
from millstream_server.cli.commands.policies.time_limits import CHANGE_S, PREVIEW_S, limit_s
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic

if TYPE_CHECKING:
    from millstream import Admin, Policy


def create(
    invocation: Invocation,
    name: options.Name,
    topics: arguments.Topics,
    where: options.Where = None,
    mask: options.Mask = None,
    fields: options.Fields = None,
    regexes: options.Regexes = None,
    hashes: options.Hash = None,
    pass_binary: options.PassBinary = None,
    drop: options.Drop = False,
    sample: options.Sample = None,
    replaces: Annotated[
        bool, typer.Option("--replace", help="Replace the policy if it exists.")
    ] = False,
) -> None:
    """Create a policy, which masks, drops or samples new lines.

    The command first previews the policy on the last day, and asks before it would drop errors or
    most lines of a topic. For a mask, it then counts the stored lines that still have such values.
    It needs the permission ALTER on the topics. For example:

        millstream policy create secrets @logs --mask email,bearer-token
        millstream policy create users @logs --field user_id --hash
        millstream policy create health @logs --where path=/healthz --drop
        millstream policy create chatty @logs --where level=info --sample 10%
    """
    from millstream import Policy, ResourceAlreadyExistsError

    action = options.action_of(mask, fields, regexes, hashes, pass_binary, drop, sample)
    policy = Policy(name, **options.selection_of(topics, where), **action)
    options.check_has_action(policy)
    with invocation.admin() as admin:
        try:
            _store(invocation, admin, policy, replaces=replaces)
        except ResourceAlreadyExistsError:
            invocation.output.note("To change a policy, use `millstream policy alter`.")
            raise


def alter(
    invocation: Invocation,
    name: options.Name,
    topics: Annotated[
        str | None,
        typer.Option(
            "--topics",
            metavar="TOPICS",
            help="`@logs`, or topic names and patterns, separated by commas.",
            autocompletion=complete_topic,
        ),
    ] = None,
    where: options.Where = None,
    mask: options.Mask = None,
    fields: options.Fields = None,
    regexes: options.Regexes = None,
    hashes: options.Hash = None,
    pass_binary: options.PassBinary = None,
    drop: options.Drop = False,
    sample: options.Sample = None,
) -> None:
    """Change a policy, with the same preview as `create`.

    Each option replaces its previous value, and an empty value removes it. The command asks before
    a mask covers less. The policy keeps the key of its hashes. For example:

        millstream policy alter secrets --mask email,bearer-token,jwt --regex ''
        millstream policy alter chatty --sample 1%
    """
    selection = options.selection_of(topics, where)
    action = options.action_of(mask, fields, regexes, hashes, pass_binary, drop, sample)
    if not selection and not action:
        raise UsageError("nothing to change: pass an option such as --mask or --where")
    with invocation.admin() as admin:
        stored = admin.describe_policy(name)
        policy = replace(stored.policy, **selection, **action)
        options.check_has_action(policy)
        # The choice for binary records changes neither the topics nor the values that remain.
        is_same_match = replace(policy, pass_binary=stored.policy.pass_binary) == stored.policy
        _store(
            invocation,
            admin,
            policy,
            replaces=True,
            revision=stored.revision,
            reports_stored=not is_same_match,
        )


def delete(invocation: Invocation, name: options.Name) -> None:
    """Delete a policy.

    New lines are then stored as they are sent. The key of the policy's hashes is lost, so
    `millstream policy hash` can no longer find the values in its stored lines.
    """
    with invocation.admin() as admin:
        stored = admin.describe_policy(name)
        if invocation.dry_run:
            invocation.output.note(f"would delete policy {name}")
            return
        loss = " and the key of its hashes" if stored.policy.hash else ""
        invocation.confirm(f"Delete the policy {name}{loss}?")
        admin.delete_policy(name, revision=stored.revision, timeout=limit_s(invocation, CHANGE_S))
    invocation.output.note(f"policy {name} deleted")
    invocation.output.show({"name": name})


def _store(
    invocation: Invocation,
    admin: "Admin",
    policy: "Policy",
    *,
    replaces: bool,
    revision: int = 0,
    reports_stored: bool = True,
) -> None:
    """Validate, preview, confirm and store a policy."""
    store = (
        partial(admin.apply_policies, [policy], revisions={policy.name: revision})
        if replaces
        else partial(admin.create_policy, policy)
    )
    changes = store(validate_only=True)
    action = changes.actions[policy.name]
    trial = None
    if action != "unchanged":
        deadline_s = time.monotonic() + limit_s(invocation, PREVIEW_S)
        preview = approval.preview(invocation, admin, policy, action, deadline_s)
        trial = preview.trial
        if preview.is_risky:
            approval.confirm(invocation, [policy.name])
    if not invocation.dry_run:
        # Also if nothing changes, because an earlier attempt may not have reached every broker.
        changes = store(timeout=limit_s(invocation, CHANGE_S))
    reports.note_changes(invocation, changes)
    result: dict[str, Any] = {
        "name": policy.name,
        "action": changes.actions[policy.name],
        "warnings": list(changes.warnings),
        "testedLines": trial.tested_lines if trial else None,
        "affectedLines": trial.affected_lines if trial else None,
    }
    if reports_stored and not invocation.dry_run and action != "unchanged":
        reports.warn_about_stored_risks(invocation.output, admin, [policy.name])
        if policy.masks:
            result |= report_stored_values(invocation, admin, policy, trial)
    invocation.output.show(result)
