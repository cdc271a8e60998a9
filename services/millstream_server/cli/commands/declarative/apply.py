"""``millstream cluster apply``: makes a cluster have everything that a file declares."""

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.commands.alerts.reports import note_changes
from millstream_server.cli.commands.dashboards import dashboard as dashboard_commands
from millstream_server.cli.commands.declarative.masked_parsers import broken_parser_warnings
from millstream_server.cli.commands.parsers import reports as parser_reports
from millstream_server.cli.commands.parsers.affected_policies import warn_about_policies
from millstream_server.cli.commands.policies import approval
from millstream_server.cli.commands.policies import reports as policy_reports
from millstream_server.cli.commands.policies.time_limits import CHANGE_S, FILE_PREVIEWS_S, limit_s
from millstream_server.cli.commands.security import acl_output
from millstream_server.cli.commands.security.resources import USER_PREFIX
from millstream_server.cli.commands.security.users import (
    check_lockout,
    check_password_name,
    obtain_password,
    warn_if_unknown,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.security.serving.limits import ACLS_PER_REQUEST_MAX

if TYPE_CHECKING:
    from millstream import Acl, Admin, Policy, PolicyEffect

_PAUSE_S = 2.0


def apply(
    invocation: Invocation,
    path: Annotated[str, typer.Argument(metavar="FILE", help="A YAML or JSON file.")],
) -> None:
    """Apply a file of topics, users, ACLs, parsers, policies, alerts and dashboards.

    You can run the command repeatedly. It removes no topic, setting, user, ACL, parser or policy
    that the file omits. It waits for up to `--timeout` for a cluster that is still starting. In a
    terminal, it asks before a lower retention deletes records, a parser changes the lines that a
    policy matches, or a policy drops errors or most lines of a topic. For example:

        topics:
        - name: otlp-logs
          partitions: 6
          settings:
            retention.ms: 30d
        users:
        - name: shipper
          passwordFile: shipper.password
        acls:
        - user: shipper
          operations: [write]
          topics: [otlp-logs]
        parsers:
        - name: billing
          where: service=billing
          pattern: '<time> <level> <message>'
        policies:
        - name: secrets
          topics: '@logs'
          mask: [email, bearer-token]

    A topic can also have a `replicationFactor`. An ACL can also have `groups`, `transactionalIds`,
    `host`, `cluster` (true or false) and `permission` (allow or deny). A `passwordFile` is relative
    to the file. A parser can also have `topics`, `timeLayout`, `timezone` and a mapping `levels`,
    and `regex`, `nginx`, `python` or `logback` instead of `pattern`.

    A policy can also have `where`, `fields`, `regexes` and `hash: true`, or `drop: true` or
    `sample: 10%` instead of a mask. New and changed policies are previewed as by
    `millstream policy create`, for up to 20 seconds in all. Policies are in force before the file's
    topics and users exist.

    The key `alerts` holds the content of a file for `millstream alert apply`. There, `prune: true`
    deletes the rules that the file now omits, and `adopt: true` makes you the owner of its rules.
    The key `dashboards` is that of `millstream dashboard apply`.
    """
    from millstream_server.cli.commands.declarative.declaration import parse_declaration
    from millstream_server.cli.commands.declarative.topics import (
        apply_topics,
        confirm_topics,
        plan_topics,
    )

    file = Path(path).absolute()
    declaration = parse_declaration(file.read_bytes(), path)
    acls = declaration.expanded_acls()
    passwords = {}
    for user in declaration.users:
        check_password_name(user.name)
        passwords[user.name] = obtain_password(str(file.parent / user.password_file), False)
    parsers = [parser.resolved() for parser in declaration.parsers]
    policies = [policy.resolved() for policy in declaration.policies]
    alerts = declaration.alerts
    rules, destinations = alerts.resolved(file.parent)
    has_alerts = bool(rules or destinations or alerts.prune)
    dashboards = [dashboard.resolved() for dashboard in declaration.dashboards]
    deadline_s = time.monotonic() + invocation.timeout_s
    with invocation.admin() as admin:
        changes = _when_ready(
            invocation, deadline_s, lambda: plan_topics(admin, declaration.topics)
        )
        apply_alerts = partial(
            admin.apply_alerts,
            rules,
            destinations,
            source=alerts.source_at(file),
            prune=alerts.prune,
            take_ownership=alerts.adopt,
        )
        if has_alerts:
            _when_ready(invocation, deadline_s, lambda: apply_alerts(validate_only=True))
        apply_dashboards = partial(admin.apply_dashboards, dashboards)
        if dashboards:
            _when_ready(invocation, deadline_s, lambda: apply_dashboards(validate_only=True))
        if policies:
            planned = _when_ready(
                invocation, deadline_s, lambda: admin.apply_policies(policies, validate_only=True)
            )
            _confirm_policies(invocation, admin, policies, planned.actions, bool(parsers))
        if parsers:
            effects = _when_ready(invocation, deadline_s, lambda: admin.preview_parsers(parsers))
            _confirm_policy_effects(invocation, effects)
        confirm_topics(invocation, changes)
        changed_parsers = []
        # Policies and alert rules may need the fields of the parsers.
        if parsers:
            actions = admin.apply_parsers(parsers, validate_only=invocation.dry_run)
            parser_reports.note_changes(invocation, actions)
            changed_parsers = [each for each in parsers if actions[each.name] != "unchanged"]
        # A sender may be waiting for its topic or its login, and its first lines must be masked.
        if policies:
            policy_changes = admin.apply_policies(
                policies, validate_only=invocation.dry_run, timeout=limit_s(invocation, CHANGE_S)
            )
            policy_reports.note_changes(invocation, policy_changes)
        apply_topics(invocation, admin, changes)
        if policies and not invocation.dry_run:
            names = [policy.name for policy in policies]
            policy_reports.warn_about_stored_risks(invocation.output, admin, names)
        warnings = broken_parser_warnings(
            admin, changed_parsers, policies, are_stored=not invocation.dry_run
        )
        policy_reports.warn(invocation.output, warnings)
        if acls or passwords:
            _when_ready(
                invocation, deadline_s, lambda: _apply_access(invocation, admin, acls, passwords)
            )
        for principal in sorted({acl.principal for acl in acls}):
            name = principal.removeprefix(USER_PREFIX)
            if principal.startswith(USER_PREFIX) and name not in passwords:
                warn_if_unknown(invocation.output, admin, name)
        if has_alerts:
            note_changes(invocation, apply_alerts(validate_only=invocation.dry_run))
        if dashboards:
            applied = apply_dashboards(validate_only=invocation.dry_run)
            dashboard_commands.note_changes(invocation, applied)


def _when_ready[T](invocation: Invocation, deadline_s: float, step: Callable[[], T]) -> T:
    """Retry a step while the cluster is starting, and print each reason once."""
    from millstream import MillstreamError
    from millstream_server.cli.commands.declarative.topics import MissingBrokersError

    reason = ""
    while True:
        try:
            return step()
        except (MillstreamError, MissingBrokersError) as error:
            # A new cluster returns UNSUPPORTED until its metadata version is raised.
            is_starting = isinstance(error, MissingBrokersError) or error.code == "UNSUPPORTED"
            if not is_starting or time.monotonic() > deadline_s:
                raise
            if error.message != reason:
                reason = error.message
                invocation.output.note(f"waiting for the cluster: {reason}")
        time.sleep(_PAUSE_S)


def _confirm_policies(
    invocation: Invocation,
    admin: "Admin",
    policies: Sequence["Policy"],
    actions: Mapping[str, str],
    has_parsers: bool,
) -> None:
    """Preview the new and changed policies, and ask unless a script runs the command."""
    changed = [policy for policy in policies if actions[policy.name] != "unchanged"]
    deadline_s = time.monotonic() + FILE_PREVIEWS_S
    risky = []
    for policy in changed:
        invocation.output.note(f"previewing policy {policy.name}")
        if approval.preview(invocation, admin, policy, actions[policy.name], deadline_s).is_risky:
            risky.append(policy.name)
    if changed and has_parsers:
        invocation.output.note("The previews use the stored parsers, not those of the file.")
    if _has_terminal():
        approval.confirm(invocation, risky)


def _has_terminal() -> bool:
    return all(stream and stream.isatty() for stream in (sys.stdin, sys.stdout))


def _confirm_policy_effects(invocation: Invocation, effects: Sequence["PolicyEffect"]) -> None:
    """Show how the parsers change what policies match, and ask unless a script runs the command."""
    warn_about_policies(invocation.output, effects)
    if effects and _has_terminal() and not invocation.dry_run:
        invocation.confirm("Store the parsers?")


def _apply_access(
    invocation: Invocation, admin: "Admin", acls: Sequence["Acl"], passwords: Mapping[str, str]
) -> None:
    output = invocation.output
    principals = {acl.principal for acl in acls} | {USER_PREFIX + name for name in passwords}
    existing = [acl for acl in admin.list_acls() if acl.principal in principals]
    missing = [acl for acl in acls if acl not in existing]
    # A new user must not be able to log in before its denials exist. The grants come last, so that
    # they do not reach a user of single sign-on, whose name the cluster rejects.
    _add_acls(invocation, admin, [acl for acl in missing if acl.permission == "DENY"])
    _apply_passwords(invocation, admin, passwords)
    _add_acls(invocation, admin, [acl for acl in missing if acl.permission != "DENY"])
    if undeclared := [acl for acl in existing if acl not in acls]:
        output.note(
            "warning: these ACLs are not declared, and apply until you run `millstream acl delete`:"
            f"{acl_output.acl_lines(undeclared)}"
        )
    acl_output.warn_of_mistakes(output, acls)
    acl_output.warn_if_unenforced(output, admin.describe_caller().authorization_mode)


def _add_acls(invocation: Invocation, admin: "Admin", acls: Sequence["Acl"]) -> None:
    if not acls:
        return
    if not invocation.dry_run:
        for start in range(0, len(acls), ACLS_PER_REQUEST_MAX):
            admin.create_acls(acls[start : start + ACLS_PER_REQUEST_MAX])
    verb = "would add" if invocation.dry_run else "added"
    invocation.output.note(f"{verb} these ACLs:{acl_output.acl_lines(acls)}")


def _apply_passwords(invocation: Invocation, admin: "Admin", passwords: Mapping[str, str]) -> None:
    for name in passwords:
        check_lockout(invocation, admin, name)
    if invocation.dry_run:
        existing = {user.name for user in admin.list_users()}
        for name in passwords:
            state = "exists; a dry run cannot check whether its password would change"
            invocation.output.note(
                f"user {name} {state if name in existing else 'could be created'}"
            )
        return
    for name, password in passwords.items():
        if admin.alter_user(name, password=password):
            invocation.output.note(f"user {name} created")
        else:
            invocation.output.note(f"user {name} has the declared password")
